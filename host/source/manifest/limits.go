package manifest

// Limits on manifest files, which may come from an untrusted author. For scale, a pod as `kubectl get -o yaml` prints it has
// about 5 KB.
const (
	MostFile = 128 << 20 // bytes of one file
	// MostDocument limits one document, or one item of a List, as the API server does. Parsing needs up to 80 times its size.
	MostDocument   = 3 << 20
	MostAliasBytes = 8 << 20 // bytes that the YAML aliases of one document expand to
	MostProblems   = 50      // problems listed for each kind of object in a file
)
