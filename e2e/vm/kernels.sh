#!/bin/sh
# The area kernels of e2e/checks/areas.yaml: each line below boots one virtual machine. docs/reference/compatibility.md reports the results.
status=0
vm() {
	echo "== Linux $1${3:+ without $3}: $2"
	make --no-print-directory vm KERNEL="$1" VMTESTS="^($2)" WITHOUT="$3" || status=1
}
loads() {
	echo "== Linux $1: the BPF programs load with the chart's capabilities"
	CGO_ENABLED=0 go test -count=1 -exec "$PWD/bin/vm $1" -run '^TestTheProgramsLoad' ./datapath/bpf/cilium ${2:+"$2"} || status=1
}
splits() {
	echo "== Linux $1: the relay passes what GRO has merged"
	CGO_ENABLED=0 go test -count=1 -exec "$PWD/bin/vm $1" -run '^TestTheRelayPassesWhatGROHasMerged' ./vip/relay || status=1
}
walks() {
	echo "== Linux $1: conntrack dumps are split and filtered, also in a full table"
	SALLYPORT_OWN_KERNEL=1 CGO_ENABLED=0 go test -count=1 -exec "$PWD/bin/vm $1" -run '^Test(Walks|Openings)' ./datapath/conntrack || status=1
}
# TestVMBoot must be the first test of its machine, and tests run in the order of their file names.
smoke='TestVMBoot|TestVMSmoke|TestAPartnerByItsName'
retries=TestOnlySelectedPodsSYNsAreSentAgainSooner

# lacks are the options that Talos' kernel lacks.
lacks=NF_TABLES_ARP,NFT_FIB_IPV4,NFT_FIB_IPV6,NFT_FIB_NETDEV
series='6.12 6.1 5.10'
bin/vm 5.10
[ $? = 124 ] && series='6.12 6.1'

# shellcheck disable=SC2086 # one word for each kernel
e2e/vm/recording.sh all $series || status=1
loads 6.12 ./host/fastpath/tcx
walks 6.12
splits 6.12
vm 6.12 "$smoke|TestVMNetwork"
vm 6.12 $retries
vm 6.12 "$smoke|TestVMRelaysAfterAKill" $lacks
vm 6.12 'TestVMRelays$' NF_TABLES_ARP,NFT_FIB_NETDEV # the lab's cloud needs the other options
vm 6.12 TestVMSources NF_TABLES_BRIDGE
vm 6.12 TestVMLacksANeededOption NFT_CT
vm 6.12 TestVMLacksNFTables NF_TABLES
export NICS=virtio-net,vmxnet3,e1000e
vm 6.12 TestVMNICs
unset NICS
export LAB_CILIUM=netkit
vm 6.12 TestBesideCilium
unset LAB_CILIUM
loads 6.1 ./host/fastpath/tcx # it has no tcx, but its verifier is older than that of any kernel that has
walks 6.1
splits 6.1
vm 6.1 "$smoke|TestBesideCilium"
vm 6.1 $retries
vm 6.1 'TestVMRelays|TestVMBlocks|TestVMFlush|TestVMASoleTenant'
# Only before Linux 6.9 can nft change the fence.
vm 6.1 'TestAFenceThatIsRemoved|TestAStandbyRestoresItsFence|TestAHostThatWakesUp'
if [ "$series" = '6.12 6.1' ]; then
	echo "== Linux 5.10 was not tested: Debian no longer serves it"
else
	loads 5.10
	walks 5.10
	vm 5.10 "$smoke|TestBesideCilium"
	vm 5.10 'TestVMBlocks|TestVMSources'
fi
exit $status
