package netfilter

// Pending is one difference between a desired nftables table and the kernel's: an object that is missing or differs.
type Pending struct {
	Set    bool   `json:"set,omitempty"` // a set or its elements; false for chains and rules
	Object string `json:"object"`        // the object's name as nft spells it
	Text   string `json:"text"`          // what is wrong with the object, such as "is missing"
}

func (p Pending) String() string { return p.Object + ": " + p.Text }
