# Every alert fires on its input, after its time and not before, and none on a healthy system, nor at the edge. Run by promtool test rules.
rule_files: [../sallyport/files/alerts.yaml]
evaluation_interval: 5s
tests:
  - name: healthy
    interval: 15s
    input_series:
      - series: 'up{job="j",instance="a"}'
        values: '1x60'
      - series: 'sallyport_build_info{job="j",instance="a",program="gateway"}'
        values: '1x60'
      - series: 'sallyport_vip_held{vip="v",instance="a"}'
        values: '1x60'
      - series: 'sallyport_vip_held{vip="v",instance="b"}'
        values: '0x60'
      - series: 'sallyport_vip_voters{vip="v",instance="a"}'
        values: '3x60'
      - series: 'sallyport_vip_voters{vip="v",instance="b"}'
        values: '0x60'
      - series: 'sallyport_vip_replicas{vip="v",instance="a"}'
        values: '3x60'
      - series: 'sallyport_vip_replicas{vip="v",instance="b"}'
        values: '3x60'
      - series: 'sallyport_vip_transitions_total{vip="v",instance="a",reason="x"}'
        values: '0x50 2x10'
      - series: 'sallyport_vip_last_failover_seconds{vip="v",instance="a",reason="x"}'
        values: '0.12x60'
      - series: 'sallyport_vip_last_failover_timestamp_seconds{vip="v",instance="a"}'
        values: '850x60'
      - series: 'sallyport_vip_holder{vip="v",instance="a",holder="h"}'
        values: '1x60'
      - series: 'sallyport_vip_lease_margin_ratio_bucket{vip="v",instance="a",le="0.1"}'
        values: '1x60'
      - series: 'sallyport_vip_lease_margin_ratio_bucket{vip="v",instance="a",le="0.8"}'
        values: '0+750x60'
      - series: 'sallyport_vip_duplicate_owners_total{vip="v",instance="a"}'
        values: '2x60'
      - series: 'sallyport_replication_lag_seconds{vip="v",standby="s",instance="a"}'
        values: '0.004x60'
      - series: 'sallyport_replication_refused_total{vip="v",instance="a"}'
        values: '3x60'
      - series: 'sallyport_snat_ports_used{vip="v",destination="d",instance="a"}'
        values: '9000x60'
      - series: 'sallyport_snat_ports_usable{vip="v",destination="d",instance="a"}'
        values: '32768x60'
      - series: 'sallyport_snat_ports_exhausted_in_seconds{vip="v",destination="d",instance="a"}'
        values: '1e9x60'
      - series: 'sallyport_view_age_seconds{instance="a"}'
        values: '0.5x60'
      - series: 'sallyport_view_live{instance="a"}'
        values: '1x60'
      - series: 'sallyport_apply_errors_total{instance="a"}'
        values: '4x60'
      - series: 'sallyport_problems{instance="a",reason="Misconfigured"}'
        values: '0x60'
      - series: 'sallyport_dropped_packets_total{instance="a",reason="refused_source"}'
        values: '0+9x4 36x56'
      - series: 'sallyport_dropped_packets_total{instance="a",reason="held_unknown"}'
        values: '0+9x60'
      - series: 'sallyport_dropped_packets_total{instance="a",reason="refused_caller"}'
        values: '0+9x60'
      - series: 'sallyport_dropped_packets_total{instance="a",reason="refused_unmatched"}'
        values: '0+9x60'
      - series: 'sallyport_exclusive_dropped_packets_total{instance="a",namespace="n"}'
        values: '8x60'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 14m
  - name: SallyportNoHolder
    interval: 15s
    input_series:
      - series: 'sallyport_vip_held{vip="v",instance="a"}'
        values: '0x60'
      - series: 'sallyport_vip_held{vip="v",instance="b"}'
        values: '0x60'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 14s
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15s
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportNoHolder",alertstate="firing",severity="critical",vip="v"}'
            value: 1
      - expr: ALERTS{alertstate="firing"}
        eval_time: 14m
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportNoHolder",alertstate="firing",severity="critical",vip="v"}'
            value: 1
  - name: SallyportNoGateway, with the agents heard
    interval: 15s
    input_series:
      - series: 'sallyport_view_live{instance="b"}'
        values: '1x60'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 59s
      - expr: ALERTS{alertstate="firing"}
        eval_time: 60s
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportNoGateway",alertstate="firing",severity="critical"}'
            value: 1
      - expr: ALERTS{alertstate="firing"}
        eval_time: 14m
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportNoGateway",alertstate="firing",severity="critical"}'
            value: 1
  - name: SallyportSilent, of what is ours and still looked for
    interval: 15s
    input_series:
      - series: 'up{job="j",instance="a"}' # ours, and dies
        values: '1x8 0x1000'
      - series: 'sallyport_build_info{job="j",instance="a",program="agent"}'
        values: '1x8 stale'
      - series: 'up{job="j",instance="b"}' # ours, and is removed
        values: '1x8 0x8 stale'
      - series: 'sallyport_build_info{job="j",instance="b",program="agent"}'
        values: '1x8 stale'
      - series: 'up{job="j",instance="c"}' # ours, and restarts
        values: '1x8 0x17 1x1000'
      - series: 'sallyport_build_info{job="j",instance="c",program="gateway"}'
        values: '1x8 stale _x16 1x1000'
      - series: 'up{job="j",instance="d"}' # somebody else's
        values: '1x8 0x1000'
      - series: 'up{job="k",instance="a"}' # at the same address, somebody else's
        values: '0x1000'
      - series: 'sallyport_vip_held{instance="c"}'
        values: '1x1000'
    promql_expr_test:
      - expr: group by (alertname, job, instance) (ALERTS{alertstate="firing"})
        eval_time: 430s
      - expr: ALERTS{alertstate="firing"}
        eval_time: 435s
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportSilent",alertstate="firing",severity="warning",job="j",instance="a"}'
            value: 1
      - expr: ALERTS{alertstate="firing"} # for as long as it is
        eval_time: 4h
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportSilent",alertstate="firing",severity="warning",job="j",instance="a"}'
            value: 1
  - name: SallyportSilent ends with an answer
    interval: 15s
    input_series:
      - series: 'up{job="j",instance="a"}'
        values: '1x4 0x40 1x10'
      - series: 'sallyport_build_info{job="j",instance="a",program="agent"}'
        values: '1x4 stale _x39 1x10'
      - series: 'sallyport_vip_held{instance="c"}'
        values: '1x1000'
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="SallyportSilent"}', value: 1}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 690s
  - name: SallyportTwoHolders
    interval: 15s
    input_series:
      - series: 'sallyport_vip_held{vip="v",instance="a"}'
        values: '1x60'
      - series: 'sallyport_vip_held{vip="v",instance="b"}'
        values: '1x60'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 179s
      - expr: ALERTS{alertstate="firing"}
        eval_time: 180s
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportTwoHolders",alertstate="firing",severity="critical",vip="v"}'
            value: 1
      - expr: ALERTS{alertstate="firing"}
        eval_time: 14m
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportTwoHolders",alertstate="firing",severity="critical",vip="v"}'
            value: 1
  - name: SallyportGatewayMissing
    interval: 15s
    input_series:
      - series: 'sallyport_vip_held{vip="v",instance="a"}'
        values: '1x60'
      - series: 'sallyport_vip_voters{vip="v",instance="a"}'
        values: '2x60'
      - series: 'sallyport_vip_replicas{vip="v",instance="a"}'
        values: '3x60'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 179s
      - expr: ALERTS{alertstate="firing"}
        eval_time: 180s
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportGatewayMissing",alertstate="firing",instance="a",severity="warning",vip="v"}'
            value: 1
      - expr: ALERTS{alertstate="firing"}
        eval_time: 14m
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportGatewayMissing",alertstate="firing",instance="a",severity="warning",vip="v"}'
            value: 1
  - name: SallyportNoStandby
    interval: 15s
    input_series:
      # Of three gateways, v has one. The standby of w has an earlier release, and that of x is not scraped. y has a single replica.
      - {series: 'sallyport_vip_held{vip="v",instance="a"}', values: 1x60}
      - {series: 'sallyport_vip_held{vip="v",instance="b"}', values: 0x60}
      - {series: 'sallyport_vip_held{vip="v",instance="c"}', values: 0x60}
      - {series: 'sallyport_vip_eligible{vip="v",instance="a"}', values: 1x60}
      - {series: 'sallyport_vip_eligible{vip="v",instance="b"}', values: 0x60}
      - {series: 'sallyport_vip_eligible{vip="v",instance="c"}', values: 0x60}
      - {series: 'sallyport_vip_voters{vip="v",instance="a"}', values: 3x60}
      - {series: 'sallyport_vip_replicas{vip="v",instance="a"}', values: 3x60}
      - {series: 'sallyport_vip_held{vip="w",instance="a"}', values: 1x60}
      - {series: 'sallyport_vip_held{vip="w",instance="b"}', values: 0x60}
      - {series: 'sallyport_vip_eligible{vip="w",instance="a"}', values: 1x60}
      - {series: 'sallyport_vip_voters{vip="w",instance="a"}', values: 2x60}
      - {series: 'sallyport_vip_replicas{vip="w",instance="a"}', values: 2x60}
      - {series: 'sallyport_vip_held{vip="x",instance="a"}', values: 1x60}
      - {series: 'sallyport_vip_eligible{vip="x",instance="a"}', values: 1x60}
      - {series: 'sallyport_vip_voters{vip="x",instance="a"}', values: 3x60}
      - {series: 'sallyport_vip_replicas{vip="x",instance="a"}', values: 3x60}
      - {series: 'sallyport_vip_held{vip="y",instance="a"}', values: 1x60}
      - {series: 'sallyport_vip_eligible{vip="y",instance="a"}', values: 1x60}
      - {series: 'sallyport_vip_voters{vip="y",instance="a"}', values: 1x60}
      - {series: 'sallyport_vip_replicas{vip="y",instance="a"}', values: 1x60}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 299s
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5m
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportNoStandby",alertstate="firing",severity="warning",vip="v"}'
            value: 1
  - name: planned handovers, a spare VIP and a standby that was unplugged
    interval: 15s
    input_series:
      - {series: 'sallyport_vip_held{vip="v",instance="a"}', values: 0x60}
      - {series: 'sallyport_vip_spare{vip="v",instance="a"}', values: 1x60}
      - {series: 'sallyport_vip_lease_margin_ratio_bucket{vip="v",instance="a",le="0.1"}', values: 0+1x60}
      - {series: 'sallyport_vip_transitions_total{vip="w",instance="a",reason="handed over"}', values: 0+1x60}
      - {series: 'sallyport_vip_transitions_total{vip="w",instance="a",reason="it says so"}', values: 0+1x60}
      - {series: 'sallyport_vip_last_failover_seconds{vip="w",instance="a",reason="x"}', values: 13x60}
      - {series: 'sallyport_vip_last_failover_seconds{vip="w",instance="b",reason="y"}', values: 0.1x60}
      - {series: 'sallyport_vip_last_failover_timestamp_seconds{vip="w",instance="a"}', values: 830x60}
      - {series: 'sallyport_vip_last_failover_timestamp_seconds{vip="w",instance="b"}', values: 830x60}
      - {series: 'sallyport_vip_holder{vip="w",instance="a",holder="b"}', values: 1x60}
      - {series: 'sallyport_vip_holder{vip="w",instance="b",holder="b"}', values: 1x60}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 14m
  - name: SallyportRouteDown and SallyportPartnerFails
    interval: 15s
    input_series:
      - {series: 'sallyport_vip_held{vip="v",instance="a"}', values: 1x60}
      - {series: 'sallyport_route_pods{route="down",namespace="shop",instance="a"}', values: 2x60}
      - {series: 'sallyport_route_ready{route="down",reason="NoHolder",instance="a"}', values: 0x40 stale}
      - {series: 'sallyport_route_failing{route="down",vip="v",destination="d",instance="a"}', values: 1x30 stale}
      - {series: 'sallyport_route_ready{route="unused",reason="NoHolder",instance="a"}', values: 0x60}
      - {series: 'sallyport_route_pods{route="refused",namespace="crm",instance="a"}', values: 1x60}
      - {series: 'sallyport_route_ready{route="refused",reason="Programmed",instance="a"}', values: 1x60}
      - {series: 'sallyport_route_ready{route="refused",reason="NoHolder",instance="b"}', values: 0x60}
      - {series: 'sallyport_route_failing{route="refused",vip="v",destination="d",instance="a"}', values: 1x3 stale 1x35 stale}
      - {series: 'sallyport_problems{reason="PartnerFails",instance="a"}', values: 1x60}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 59s
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 119s
        exp_samples:
          - {labels: '{alertname="SallyportRouteDown"}', value: 1}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 2m
        exp_samples:
          - {labels: 'ALERTS{alertname="SallyportRouteDown",alertstate="firing",severity="critical",route="down",namespace="shop"}', value: 1}
          - {labels: 'ALERTS{alertname="SallyportPartnerFails",alertstate="firing",severity="critical",route="refused",namespace="crm"}', value: 1}
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 630s
        exp_samples:
          - {labels: '{alertname="SallyportPartnerFails"}', value: 1}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 12m
  - name: SallyportHolderChanges
    interval: 15s
    input_series:
      - series: 'sallyport_vip_held{vip="v",instance="h"}'
        values: '1x60'
      - series: 'sallyport_vip_transitions_total{vip="v",instance="a",reason="x"}'
        values: '0+1x60'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 14m
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportHolderChanges",alertstate="firing",severity="warning",vip="v"}'
            value: 1
  - name: SallyportFailoverSlow
    interval: 15s
    input_series:
      - series: 'sallyport_vip_held{vip="v",instance="h"}'
        values: '1x60'
      - series: 'sallyport_vip_last_failover_seconds{vip="v",instance="a",reason="x"}'
        values: '12x60'
      - series: 'sallyport_vip_last_failover_timestamp_seconds{vip="v",instance="a"}'
        values: '850x60'
      - series: 'sallyport_vip_holder{vip="v",instance="a",holder="h"}'
        values: '1x60'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 14m
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportFailoverSlow",alertstate="firing",severity="warning",vip="v"}'
            value: 1
  - name: SallyportLeaseNearlyLost
    interval: 15s
    input_series:
      - series: 'sallyport_vip_held{vip="v",instance="h"}'
        values: '1x60'
      - series: 'sallyport_vip_lease_margin_ratio_bucket{vip="v",instance="a",le="0.1"}'
        values: '0x50 1x10'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 14m
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportLeaseNearlyLost",alertstate="firing",instance="a",severity="warning",vip="v"}'
            value: 1
  - name: SallyportPriorityRefused
    interval: 15s
    input_series:
      - series: 'sallyport_vip_held{vip="v",instance="h"}'
        values: '1x60'
      - series: 'sallyport_priority_raised{instance="a"}'
        values: '1x8 0x51'
      - series: 'sallyport_priority_raised{instance="b"}'
        values: '1x60'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 734s
      - expr: ALERTS{alertstate="firing"}
        eval_time: 735s
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportPriorityRefused",alertstate="firing",instance="a",severity="warning"}'
            value: 1
  - name: SallyportDuplicateOwner
    interval: 15s
    input_series:
      - series: 'sallyport_vip_held{vip="v",instance="h"}'
        values: '1x60'
      - series: 'sallyport_vip_duplicate_owners_total{vip="v",instance="a"}'
        values: '0x50 1x10'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 14m
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportDuplicateOwner",alertstate="firing",severity="critical",vip="v"}'
            value: 1
  - name: SallyportReplicationLags
    interval: 15s
    input_series:
      - series: 'sallyport_vip_held{vip="v",instance="h"}'
        values: '1x60'
      - series: 'sallyport_replication_lag_seconds{vip="v",standby="s",instance="a"}'
        values: '3x60'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 179s
      - expr: ALERTS{alertstate="firing"}
        eval_time: 180s
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportReplicationLags",alertstate="firing",instance="a",severity="warning",standby="s",vip="v"}'
            value: 1
      - expr: ALERTS{alertstate="firing"}
        eval_time: 14m
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportReplicationLags",alertstate="firing",instance="a",severity="warning",standby="s",vip="v"}'
            value: 1
  - name: SallyportReplicationRefused
    interval: 15s
    input_series:
      - series: 'sallyport_vip_held{vip="v",instance="h"}'
        values: '1x60'
      - series: 'sallyport_replication_refused_total{vip="v",instance="a"}'
        values: '0x50 7x10'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 14m
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportReplicationRefused",alertstate="firing",instance="a",severity="warning",vip="v"}'
            value: 1
  - name: SallyportPortsScarce
    interval: 15s
    input_series:
      - series: 'sallyport_vip_held{vip="v",instance="h"}'
        values: '1x60'
      - series: 'sallyport_snat_ports_used{vip="v",destination="d",instance="a"}'
        values: '27000x60'
      - series: 'sallyport_snat_ports_usable{vip="v",destination="d",instance="a"}'
        values: '32768x60'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 59s
      - expr: ALERTS{alertstate="firing"}
        eval_time: 60s
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportPortsScarce",alertstate="firing",destination="d",instance="a",severity="warning",vip="v"}'
            value: 1
      - expr: ALERTS{alertstate="firing"}
        eval_time: 14m
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportPortsScarce",alertstate="firing",destination="d",instance="a",severity="warning",vip="v"}'
            value: 1
  - name: SallyportOverShare
    interval: 15s
    input_series:
      - series: 'sallyport_vip_held{vip="v",instance="h"}'
        values: '1x60'
      - series: 'sallyport_namespace_over_share{source_namespace="batch",instance="a"}'
        values: '_x4 1 stale _ 1 stale'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 59s
      - expr: ALERTS{alertstate="firing"}
        eval_time: 90s
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportOverShare",alertstate="firing",severity="warning",source_namespace="batch"}'
            value: 1
      - expr: ALERTS{alertname="SallyportOverShare"}
        eval_time: 4m
  - name: SallyportPortsRunOut
    interval: 15s
    input_series:
      - series: 'sallyport_vip_held{vip="v",instance="h"}'
        values: '1x60'
      - series: 'sallyport_snat_ports_used{vip="v",destination="d",instance="a"}'
        values: '9000x60'
      - series: 'sallyport_snat_ports_usable{vip="v",destination="d",instance="a"}'
        values: '32768x60'
      - series: 'sallyport_snat_ports_exhausted_in_seconds{vip="v",destination="d",instance="a"}'
        values: '1800x60'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 119s
      - expr: ALERTS{alertstate="firing"}
        eval_time: 120s
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportPortsRunOut",alertstate="firing",destination="d",instance="a",severity="critical",vip="v"}'
            value: 1
      - expr: ALERTS{alertstate="firing"}
        eval_time: 14m
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportPortsRunOut",alertstate="firing",destination="d",instance="a",severity="critical",vip="v"}'
            value: 1
  - name: SallyportViewOld
    interval: 15s
    input_series:
      - series: 'sallyport_vip_held{vip="v",instance="h"}'
        values: '1x60'
      - series: 'sallyport_view_age_seconds{instance="a"}'
        values: '0+15x60'
      - series: 'sallyport_view_live{instance="a"}'
        values: '1x60'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 254s
      - expr: ALERTS{alertstate="firing"}
        eval_time: 255s
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportViewOld",alertstate="firing",instance="a",severity="warning"}'
            value: 1
      - expr: ALERTS{alertstate="firing"}
        eval_time: 14m
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportViewOld",alertstate="firing",instance="a",severity="warning"}'
            value: 1
  - name: SallyportApplyFails
    interval: 15s
    input_series:
      - series: 'sallyport_vip_held{vip="v",instance="h"}'
        values: '1x60'
      - series: 'sallyport_apply_errors_total{instance="a"}'
        values: '0x55 1x5'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 14m
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportApplyFails",alertstate="firing",instance="a",severity="warning"}'
            value: 1
  - name: SallyportProblem
    interval: 15s
    input_series:
      - series: 'sallyport_vip_held{vip="v",instance="h"}'
        values: '1x60'
      - series: 'sallyport_problems{instance="a",reason="Misconfigured"}'
        values: '1x60'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 299s
      - expr: ALERTS{alertstate="firing"}
        eval_time: 300s
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportProblem",alertstate="firing",instance="a",reason="Misconfigured",severity="warning"}'
            value: 1
      - expr: ALERTS{alertstate="firing"}
        eval_time: 14m
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportProblem",alertstate="firing",instance="a",reason="Misconfigured",severity="warning"}'
            value: 1
  - name: SallyportPacketsRefused
    interval: 15s
    input_series:
      - series: 'sallyport_vip_held{vip="v",instance="h"}'
        values: '1x60'
      - series: 'sallyport_dropped_packets_total{instance="a",reason="refused_source"}'
        values: '0+5x60'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 614s
      - expr: ALERTS{alertstate="firing"}
        eval_time: 615s
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportPacketsRefused",alertstate="firing",instance="a",reason="refused_source",severity="warning"}'
            value: 1
      - expr: ALERTS{alertstate="firing"}
        eval_time: 14m
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportPacketsRefused",alertstate="firing",instance="a",reason="refused_source",severity="warning"}'
            value: 1
  - name: SallyportWrongSource
    interval: 15s
    input_series:
      - series: 'sallyport_vip_held{vip="v",instance="h"}'
        values: '1x60'
      - series: 'sallyport_wrong_source{source_pod="web",destination="d",source="s"}'
        values: '_ _ 1x8 stale'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15s
      - expr: ALERTS{alertstate="firing"}
        eval_time: 30s
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportWrongSource",alertstate="firing",severity="warning",source_pod="web",destination="d",source="s"}'
            value: 1
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 150s
        exp_samples:
          - {labels: '{alertname="SallyportWrongSource"}', value: 1}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 4m
  - name: SallyportNoAgent
    interval: 15s
    input_series:
      - series: 'sallyport_vip_held{vip="v",instance="h"}'
        values: '1x60'
      - series: 'sallyport_problems{instance="a",reason="NoAgent"}'
        values: '1x40 0x20'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 299s
      - expr: ALERTS{alertstate="firing"}
        eval_time: 300s
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportNoAgent",alertstate="firing",severity="critical"}'
            value: 1
          - labels: 'ALERTS{alertname="SallyportProblem",alertstate="firing",instance="a",reason="NoAgent",severity="warning"}'
            value: 1
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 585s
        exp_samples:
          - {labels: '{alertname="SallyportNoAgent"}', value: 1}
          - {labels: '{alertname="SallyportProblem"}', value: 1}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 14m
  - name: SallyportNodeWithoutAgent is one alert for all gateways, also while one restarts
    interval: 15s
    input_series:
      - series: 'sallyport_vip_held{vip="v",instance="a"}'
        values: '1x60'
      - series: 'sallyport_nodes_without_agent{instance="a",state="lost"}'
        values: '2x20 0x40'
      - series: 'sallyport_nodes_without_agent{instance="b",state="lost"}'
        values: '2x40 0x20'
      - series: 'sallyport_nodes_without_agent{instance="a",state="waiting"}'
        values: '0x60'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 179s
      - expr: ALERTS{alertstate="firing"}
        eval_time: 180s
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportNodeWithoutAgent",alertstate="firing",severity="warning",state="lost"}'
            value: 1
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 600s
        exp_samples:
          - {labels: '{alertname="SallyportNodeWithoutAgent"}', value: 1}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 615s
  - name: SallyportNotDelivered lasts through the handovers that it causes
    interval: 15s
    input_series:
      - series: 'sallyport_vip_held{vip="v",instance="h"}'
        values: '1x60'
      - series: 'sallyport_problems{instance="a",reason="NotDelivered"}'
        values: '1 stale _ _ 1 stale _ _ 1 stale'
      - series: 'sallyport_problems{instance="b",reason="NotDelivered"}'
        values: '_ _ 1 stale _ _ 1 stale'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 119s
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 120s
        exp_samples:
          - {labels: '{alertname="SallyportNotDelivered"}', value: 1}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 195s
  - name: SallyportRelayed
    interval: 15s
    input_series:
      - series: 'sallyport_vip_held{vip="v",instance="h"}'
        values: '1x60'
      - series: 'sallyport_problems{instance="h",reason="Relayed"}'
        values: '0 0 1x4 stale'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 29s
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30s
        exp_samples:
          - {labels: '{alertname="SallyportRelayed"}', value: 1}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 105s
  - name: SallyportMoverFails
    interval: 15s
    input_series:
      - series: 'sallyport_vip_held{vip="v",instance="h"}'
        values: '1x60'
      - series: 'sallyport_problems{instance="a",reason="MoverFails"}'
        values: '1x10 stale'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 119s
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 120s
        exp_samples:
          - {labels: '{alertname="SallyportMoverFails"}', value: 1}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 165s
  - name: SallyportCallbacksFail
    interval: 15s
    input_series:
      - series: 'sallyport_vip_held{vip="v",instance="h"}'
        values: '1x60'
      - series: 'sallyport_problems{instance="a",reason="NoReadyPod"}'
        values: '1x40 0x20'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 299s
      - expr: ALERTS{alertstate="firing"}
        eval_time: 300s
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportCallbacksFail",alertstate="firing",reason="NoReadyPod",severity="critical"}'
            value: 1
          - labels: 'ALERTS{alertname="SallyportProblem",alertstate="firing",instance="a",reason="NoReadyPod",severity="warning"}'
            value: 1
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 585s
        exp_samples:
          - {labels: '{alertname="SallyportCallbacksFail"}', value: 1}
          - {labels: '{alertname="SallyportProblem"}', value: 1}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 14m
  - name: SallyportNameUnresolved
    interval: 15s
    input_series:
      - series: 'sallyport_vip_held{vip="v",instance="h"}'
        values: '1x60'
      - series: 'sallyport_names_unresolved{vip="v",instance="a"}'
        values: '1x40 0x20'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 299s
      - expr: ALERTS{alertstate="firing"}
        eval_time: 300s
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportNameUnresolved",alertstate="firing",severity="warning",vip="v"}'
            value: 1
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 585s
        exp_samples:
          - {labels: '{alertname="SallyportNameUnresolved"}', value: 1}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 14m
  - name: SallyportKeptOut
    interval: 15s
    input_series:
      - series: 'sallyport_vip_held{vip="v",instance="h"}'
        values: '1x60'
      - series: 'sallyport_exclusive_dropped_packets_total{instance="a",namespace="n"}'
        values: '0+5x60'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 614s
      - expr: ALERTS{alertstate="firing"}
        eval_time: 615s
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportKeptOut",alertstate="firing",namespace="n",severity="info"}'
            value: 1
      - expr: ALERTS{alertstate="firing"}
        eval_time: 14m
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportKeptOut",alertstate="firing",namespace="n",severity="info"}'
            value: 1
  - name: at the edge
    interval: 15s
    input_series:
      - series: 'sallyport_vip_held{vip="v",instance="a"}'
        values: '1x60'
      - series: 'sallyport_vip_transitions_total{vip="v",instance="a",reason="x"}' # some versions of Prometheus extrapolate: 3.95
        values: '0x30 3.85x30'
      - series: 'sallyport_vip_transitions_total{vip="w",instance="a",reason="x"}'
        values: '0x15 90x44'
      - series: 'sallyport_vip_transitions_total{vip="u",instance="a",reason="x"}'
        values: '0x17 2.5x42'
      - series: 'sallyport_vip_transitions_total{vip="u",instance="b",reason="x"}'
        values: '0x17 2.5x42'
      - series: 'sallyport_snat_ports_used{vip="v",destination="f",instance="a"}'
        values: '100x60'
      - series: 'sallyport_snat_ports_usable{vip="v",destination="f",instance="a"}'
        values: '1000x60'
      - series: 'sallyport_snat_ports_exhausted_in_seconds{vip="v",destination="f",instance="a"}'
        values: '60x60'
      - series: 'sallyport_vip_last_failover_seconds{vip="v",instance="b",reason="x"}'
        values: '10x60'
      - series: 'sallyport_vip_last_failover_timestamp_seconds{vip="v",instance="b"}'
        values: '830x60'
      - series: 'sallyport_vip_holder{vip="v",instance="b",holder="h"}'
        values: '1x60'
      - series: 'sallyport_vip_last_failover_seconds{vip="w",instance="b",reason="x"}'
        values: '0.1x60'
      - series: 'sallyport_vip_last_failover_timestamp_seconds{vip="w",instance="b"}'
        values: '830x60'
      - series: 'sallyport_vip_holder{vip="w",instance="b",holder="h"}'
        values: '1x60'
      - series: 'sallyport_vip_last_failover_seconds{vip="v",instance="a",reason="x"}'
        values: '10x60'
      - series: 'sallyport_vip_last_failover_timestamp_seconds{vip="v",instance="a"}'
        values: '830x60'
      - series: 'sallyport_vip_holder{vip="v",instance="a",holder="h"}'
        values: '1x60'
      - series: 'sallyport_vip_last_failover_seconds{vip="w",instance="a",reason="x"}'
        values: '60x60'
      - series: 'sallyport_vip_last_failover_timestamp_seconds{vip="w",instance="a"}'
        values: '240x60'
      - series: 'sallyport_vip_holder{vip="w",instance="a",holder="h"}'
        values: '1x60'
      - series: 'sallyport_vip_lease_margin_ratio_bucket{vip="v",instance="a",le="0.1"}'
        values: '0x15 1x44'
      - series: 'sallyport_vip_duplicate_owners_total{vip="v",instance="a"}'
        values: '0x15 1x44'
      - series: 'sallyport_replication_refused_total{vip="v",instance="a"}'
        values: '0x15 1x44'
      - series: 'sallyport_replication_lag_seconds{vip="v",standby="s",instance="a"}'
        values: '1x60'
      - series: 'sallyport_snat_ports_used{vip="v",destination="d",instance="a"}'
        values: '800x60'
      - series: 'sallyport_snat_ports_usable{vip="v",destination="d",instance="a"}'
        values: '1000x60'
      - series: 'sallyport_snat_ports_exhausted_in_seconds{vip="v",destination="d",instance="a"}'
        values: '3600x60'
      - series: 'sallyport_snat_ports_used{vip="v",destination="e",instance="a"}'
        values: '200x60'
      - series: 'sallyport_snat_ports_usable{vip="v",destination="e",instance="a"}'
        values: '1000x60'
      - series: 'sallyport_snat_ports_exhausted_in_seconds{vip="v",destination="e",instance="a"}'
        values: '60x60'
      - series: 'sallyport_view_age_seconds{instance="a"}'
        values: '60x60'
      - series: 'sallyport_view_live{instance="a"}'
        values: '1x60'
      - series: 'sallyport_view_live{instance="b"}'
        values: '1x60'
      - series: 'sallyport_apply_errors_total{instance="a"}'
        values: '0x34 1x25'
      - series: 'sallyport_exclusive_dropped_packets_total{instance="a",namespace="n"}'
        values: '0x9 1x21 2x21 3x6' # now and then, with more than five minutes between
      - series: 'sallyport_dropped_packets_total{instance="a",reason="refused_source"}'
        values: '0x9 1x21 2x21 3x6'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 14m
  - name: just beyond
    interval: 15s
    input_series:
      - series: 'sallyport_vip_held{vip="v",instance="a"}'
        values: '1x60'
      - series: 'sallyport_vip_transitions_total{vip="v",instance="a",reason="x"}' # 4.2
        values: '0x17 4.1x42'
      - series: 'sallyport_vip_transitions_total{vip="w",instance="a",reason="x"}'
        values: '0x15 90x44'
      - series: 'sallyport_vip_transitions_total{vip="u",instance="a",reason="x"}'
        values: '0x17 2.5x42'
      - series: 'sallyport_vip_transitions_total{vip="u",instance="a",reason="y"}'
        values: '0x17 2.5x42'
      - series: 'sallyport_vip_transitions_total{vip="u",instance="b",reason="x"}'
        values: '0x60'
      - series: 'sallyport_vip_duplicate_owners_total{vip="v",instance="b"}'
        values: '0x60'
      - series: 'sallyport_exclusive_dropped_packets_total{instance="b",namespace="n"}'
        values: '0x60'
      - series: 'sallyport_vip_last_failover_seconds{vip="v",instance="b",reason="x"}'
        values: '1x17 60x42'
      - series: 'sallyport_vip_last_failover_timestamp_seconds{vip="v",instance="b"}'
        values: '830x60'
      - series: 'sallyport_vip_holder{vip="v",instance="b",holder="h"}'
        values: '1x60'
      - series: 'sallyport_vip_last_failover_seconds{vip="v",instance="a",reason="x"}'
        values: '1x17 10.01x42'
      - series: 'sallyport_vip_last_failover_timestamp_seconds{vip="v",instance="a"}'
        values: '830x60'
      - series: 'sallyport_vip_holder{vip="v",instance="a",holder="h"}'
        values: '1x60'
      - series: 'sallyport_vip_last_failover_seconds{vip="w",instance="a",reason="x"}'
        values: '1x17 60x42'
      - series: 'sallyport_vip_last_failover_timestamp_seconds{vip="w",instance="a"}'
        values: '241x60'
      - series: 'sallyport_vip_holder{vip="w",instance="a",holder="h"}'
        values: '1x60'
      - series: 'sallyport_vip_lease_margin_ratio_bucket{vip="v",instance="a",le="0.1"}'
        values: '0x17 1x42'
      - series: 'sallyport_vip_duplicate_owners_total{vip="v",instance="a"}'
        values: '0x17 1x42'
      - series: 'sallyport_replication_refused_total{vip="v",instance="a"}'
        values: '0x17 1x42'
      - series: 'sallyport_replication_lag_seconds{vip="v",standby="s",instance="a"}'
        values: '1.01x60'
      - series: 'sallyport_snat_ports_used{vip="v",destination="d",instance="a"}'
        values: '801x60'
      - series: 'sallyport_snat_ports_usable{vip="v",destination="d",instance="a"}'
        values: '1000x60'
      - series: 'sallyport_snat_ports_exhausted_in_seconds{vip="v",destination="d",instance="a"}'
        values: '3599x60'
      - series: 'sallyport_snat_ports_used{vip="v",destination="e",instance="a"}'
        values: '201x60'
      - series: 'sallyport_snat_ports_usable{vip="v",destination="e",instance="a"}'
        values: '1000x60'
      - series: 'sallyport_snat_ports_exhausted_in_seconds{vip="v",destination="e",instance="a"}'
        values: '60x60'
      - series: 'sallyport_view_age_seconds{instance="a"}'
        values: '60.1x60'
      - series: 'sallyport_view_live{instance="a"}'
        values: '1x60'
      - series: 'sallyport_view_live{instance="b"}'
        values: '0x60'
      - series: 'sallyport_apply_errors_total{instance="a"}'
        values: '0x37 1x22'
      - series: 'sallyport_exclusive_dropped_packets_total{instance="a",namespace="n"}'
        values: '0 1x17 2x17 3x17 4x5' # with less than five minutes between
      - series: 'sallyport_dropped_packets_total{instance="a",reason="strayed"}'
        values: '0 1x17 2x17 3x17 4x5'
    promql_expr_test:
      - expr: ALERTS{alertstate="firing",alertname=~"SallyportDuplicateOwner|SallyportFailoverSlow|SallyportHolderChanges|SallyportLeaseNearlyLost|SallyportReplicationRefused"} # those that wait for nothing, at once
        eval_time: 270s
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportDuplicateOwner",alertstate="firing",severity="critical",vip="v"}'
            value: 1
          - labels: 'ALERTS{alertname="SallyportLeaseNearlyLost",alertstate="firing",instance="a",severity="warning",vip="v"}'
            value: 1
          - labels: 'ALERTS{alertname="SallyportReplicationRefused",alertstate="firing",instance="a",severity="warning",vip="v"}'
            value: 1
          - labels: 'ALERTS{alertname="SallyportHolderChanges",alertstate="firing",severity="warning",vip="u"}'
            value: 1
          - labels: 'ALERTS{alertname="SallyportHolderChanges",alertstate="firing",severity="warning",vip="v"}'
            value: 1
          - labels: 'ALERTS{alertname="SallyportHolderChanges",alertstate="firing",severity="warning",vip="w"}'
            value: 1
          - labels: 'ALERTS{alertname="SallyportFailoverSlow",alertstate="firing",severity="warning",vip="v"}'
            value: 1
          - labels: 'ALERTS{alertname="SallyportFailoverSlow",alertstate="firing",severity="warning",vip="w"}'
            value: 1
      - expr: ALERTS{alertstate="firing"}
        eval_time: 14m
        exp_samples:
          - labels: 'ALERTS{alertname="SallyportApplyFails",alertstate="firing",instance="a",severity="warning"}'
            value: 1
          - labels: 'ALERTS{alertname="SallyportDuplicateOwner",alertstate="firing",severity="critical",vip="v"}'
            value: 1
          - labels: 'ALERTS{alertname="SallyportKeptOut",alertstate="firing",namespace="n",severity="info"}'
            value: 1
          - labels: 'ALERTS{alertname="SallyportLeaseNearlyLost",alertstate="firing",instance="a",severity="warning",vip="v"}'
            value: 1
          - labels: 'ALERTS{alertname="SallyportPacketsRefused",alertstate="firing",instance="a",reason="strayed",severity="warning"}'
            value: 1
          - labels: 'ALERTS{alertname="SallyportFailoverSlow",alertstate="firing",severity="warning",vip="v"}'
            value: 1
          - labels: 'ALERTS{alertname="SallyportFailoverSlow",alertstate="firing",severity="warning",vip="w"}'
            value: 1
          - labels: 'ALERTS{alertname="SallyportHolderChanges",alertstate="firing",severity="warning",vip="u"}'
            value: 1
          - labels: 'ALERTS{alertname="SallyportHolderChanges",alertstate="firing",severity="warning",vip="v"}'
            value: 1
          - labels: 'ALERTS{alertname="SallyportPortsRunOut",alertstate="firing",destination="d",instance="a",severity="critical",vip="v"}'
            value: 1
          - labels: 'ALERTS{alertname="SallyportPortsRunOut",alertstate="firing",destination="e",instance="a",severity="critical",vip="v"}'
            value: 1
          - labels: 'ALERTS{alertname="SallyportPortsScarce",alertstate="firing",destination="d",instance="a",severity="warning",vip="v"}'
            value: 1
          - labels: 'ALERTS{alertname="SallyportReplicationLags",alertstate="firing",instance="a",severity="warning",standby="s",vip="v"}'
            value: 1
          - labels: 'ALERTS{alertname="SallyportReplicationRefused",alertstate="firing",instance="a",severity="warning",vip="v"}'
            value: 1
          - labels: 'ALERTS{alertname="SallyportViewOld",alertstate="firing",instance="a",severity="warning"}'
            value: 1
          - labels: 'ALERTS{alertname="SallyportViewOld",alertstate="firing",instance="b",severity="warning"}'
            value: 1
  - name: each ends with its cause
    interval: 15s
    input_series: # causes until 14m, with what ends them after it
      - series: 'sallyport_vip_held{vip="none",instance="a"}'
        values: '0x56 1x50'
      - {series: 'sallyport_vip_held{vip="alone",instance="a"}', values: 1x106}
      - {series: 'sallyport_vip_held{vip="alone",instance="b"}', values: 0x106}
      - {series: 'sallyport_vip_eligible{vip="alone",instance="b"}', values: 0x56 1x50}
      - {series: 'sallyport_vip_voters{vip="alone",instance="a"}', values: 2x106}
      - {series: 'sallyport_vip_replicas{vip="alone",instance="a"}', values: 2x106}
      - series: 'sallyport_vip_held{vip="two",instance="a"}'
        values: '1x106'
      - series: 'sallyport_vip_held{vip="two",instance="b"}'
        values: '1x56 0x50'
      - series: 'sallyport_vip_held{vip="v",instance="a"}'
        values: '1x106'
      - series: 'sallyport_vip_voters{vip="v",instance="a"}'
        values: '2x56 3x50'
      - series: 'sallyport_vip_replicas{vip="v",instance="a"}'
        values: '3x106'
      - series: 'sallyport_vip_transitions_total{vip="v",instance="a",reason="x"}'
        values: '0x55 90x51'
      - series: 'sallyport_vip_last_failover_seconds{vip="v",instance="a",reason="x"}'
        values: '60x106'
      - series: 'sallyport_vip_last_failover_timestamp_seconds{vip="v",instance="a"}'
        values: '830x106'
      - series: 'sallyport_vip_holder{vip="v",instance="a",holder="h"}'
        values: '1x106'
      - series: 'sallyport_vip_lease_margin_ratio_bucket{vip="v",instance="a",le="0.1"}'
        values: '0+1x56 56x50'
      - series: 'sallyport_priority_raised{instance="a"}'
        values: '0x56 1x50'
      - series: 'sallyport_vip_duplicate_owners_total{vip="v",instance="a"}'
        values: '0+1x56 56x50'
      - series: 'sallyport_replication_lag_seconds{vip="v",standby="s",instance="a"}'
        values: '3x56 0x50'
      - series: 'sallyport_replication_refused_total{vip="v",instance="a"}'
        values: '0+1x56 56x50'
      - series: 'sallyport_snat_ports_used{vip="v",destination="d",instance="a"}'
        values: '900x56 100x50'
      - series: 'sallyport_snat_ports_usable{vip="v",destination="d",instance="a"}'
        values: '1000x106'
      - series: 'sallyport_snat_ports_exhausted_in_seconds{vip="v",destination="d",instance="a"}'
        values: '60x56 1e9x50'
      - series: 'sallyport_view_age_seconds{instance="a"}'
        values: '90x56 1x50'
      - series: 'sallyport_apply_errors_total{instance="a"}'
        values: '0+1x56 56x50'
      - series: 'sallyport_problems{instance="a",reason="Misconfigured"}'
        values: '1x56 0x50'
      - series: 'sallyport_dropped_packets_total{instance="a",reason="strayed"}'
        values: '0+1x56 56x50'
      - series: 'sallyport_exclusive_dropped_packets_total{instance="a",namespace="n"}'
        values: '0+1x56 56x50'
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 14m
        exp_samples:
          - {labels: '{alertname="SallyportNoHolder"}', value: 1}
          - {labels: '{alertname="SallyportTwoHolders"}', value: 1}
          - {labels: '{alertname="SallyportGatewayMissing"}', value: 1}
          - {labels: '{alertname="SallyportNoStandby"}', value: 1}
          - {labels: '{alertname="SallyportHolderChanges"}', value: 1}
          - {labels: '{alertname="SallyportFailoverSlow"}', value: 1}
          - {labels: '{alertname="SallyportLeaseNearlyLost"}', value: 1}
          - {labels: '{alertname="SallyportPriorityRefused"}', value: 1}
          - {labels: '{alertname="SallyportDuplicateOwner"}', value: 1}
          - {labels: '{alertname="SallyportReplicationLags"}', value: 1}
          - {labels: '{alertname="SallyportReplicationRefused"}', value: 1}
          - {labels: '{alertname="SallyportPortsScarce"}', value: 1}
          - {labels: '{alertname="SallyportPortsRunOut"}', value: 1}
          - {labels: '{alertname="SallyportViewOld"}', value: 1}
          - {labels: '{alertname="SallyportApplyFails"}', value: 1}
          - {labels: '{alertname="SallyportProblem"}', value: 1}
          - {labels: '{alertname="SallyportPacketsRefused"}', value: 1}
          - {labels: '{alertname="SallyportKeptOut"}', value: 1}
      - expr: group by (alertname) (ALERTS{alertstate="firing"}) # without those that look minutes back
        eval_time: 855s
        exp_samples:
          - {labels: '{alertname="SallyportHolderChanges"}', value: 1}
          - {labels: '{alertname="SallyportFailoverSlow"}', value: 1}
          - {labels: '{alertname="SallyportLeaseNearlyLost"}', value: 1}
          - {labels: '{alertname="SallyportDuplicateOwner"}', value: 1}
          - {labels: '{alertname="SallyportReplicationRefused"}', value: 1}
          - {labels: '{alertname="SallyportApplyFails"}', value: 1}
          - {labels: '{alertname="SallyportPacketsRefused"}', value: 1}
          - {labels: '{alertname="SallyportKeptOut"}', value: 1}
      - expr: group by (alertname) (ALERTS{alertstate="firing"}) # five minutes
        eval_time: 1130s
        exp_samples:
          - {labels: '{alertname="SallyportHolderChanges"}', value: 1}
          - {labels: '{alertname="SallyportFailoverSlow"}', value: 1}
          - {labels: '{alertname="SallyportLeaseNearlyLost"}', value: 1}
          - {labels: '{alertname="SallyportDuplicateOwner"}', value: 1}
          - {labels: '{alertname="SallyportReplicationRefused"}', value: 1}
      - expr: ALERTS{alertstate="firing"} # ten
        eval_time: 1430s
  - name: SallyportNoGateway ends with a gateway
    interval: 15s
    input_series:
      - series: 'sallyport_vip_held{vip="v",instance="a"}'
        values: '_x20 1x10'
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 299s
        exp_samples:
          - {labels: '{alertname="SallyportNoGateway"}', value: 1}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 300s
