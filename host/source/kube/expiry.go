package kube

import (
	"encoding/base64"
	"encoding/json"
	"strings"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/safefile"
)

// mostToken is the size limit of a token file, in bytes.
const mostToken = 64 << 10

// TokenProblems reports a kubeconfig's token that has expired, or is in the last tenth of its life. The API server would tell
// only minutes after the expiry, because it lets open watches continue. gateway is the name of the gateway that the problem is
// about.
func (c *Client) TokenProblems(gateway string) []cluster.Problem {
	token := c.config.BearerToken
	fix := "put a new token into the kubeconfig, and restart"
	if file := c.config.BearerTokenFile; file != "" {
		// A read error is ignored. client-go then keeps using the last token, and the watches report it once that is rejected.
		text, _ := safefile.Read(file, mostToken)
		token = string(text)
		fix = "write a new token to " + file
	}
	issued, expires := tokenLifetime(token)
	if expires.IsZero() || time.Until(expires) > expires.Sub(issued)/10 {
		return nil
	}
	at := expires.UTC().Format(time.RFC3339)
	kind := cluster.TokenExpires
	message := "the token expires at " + at + ": " + fix
	if time.Now().After(expires) {
		kind = cluster.TokenExpired
		message = "the token expired at " + at + ": " + fix + "; known pods keep their routes, " +
			"but the gateway learns of no new pod or route"
	}
	return []cluster.Problem{kind.OnField(cluster.KindGateway.Named(gateway), "--kubeconfig", message)}
}

// tokenLifetime returns the iat and exp claims of a JSON Web Token (RFC 7519). It returns zero times for a token without them.
func tokenLifetime(token string) (issued, expires time.Time) {
	_, rest, _ := strings.Cut(token, ".")
	payload, _, _ := strings.Cut(rest, ".")
	text, err := base64.RawURLEncoding.DecodeString(payload)
	var claims struct{ Iat, Exp int64 }
	if err != nil || json.Unmarshal(text, &claims) != nil || claims.Iat == 0 || claims.Exp == 0 {
		return issued, expires
	}
	return time.Unix(claims.Iat, 0), time.Unix(claims.Exp, 0)
}
