package netfilter

// Pending is a part of a table that the kernel lacks, or has in another form than wanted.
type Pending struct {
	Set    bool   `json:"set,omitempty"` // a set or its elements; false for chains and rules
	Object string `json:"object"`        // the object's name as nft spells it
	Text   string `json:"text"`
}

func (p Pending) String() string { return p.Object + ": " + p.Text }
