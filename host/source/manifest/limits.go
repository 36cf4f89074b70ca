package manifest

// Limits on the files, which somebody else may write. A pod as `kubectl get -o yaml` prints it has some 5 KB.
const (
	MostFile       = 128 << 20 // bytes of one file
	MostDocument   = 3 << 20   // bytes of one document or item of a List, as in the API server: parsing takes up to 80 times as many
	MostAliasBytes = 8 << 20   // bytes that the aliases of one document expand to
	MostProblems   = 50        // problems listed for each kind of object in a file
)
