package holderapi

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"net/http"

	"github.com/sallyport/sallyport/cluster"
)

// An agent reports its problems to a VIP's holder in an HTTP header, as base64 of JSON: with each poll of the holder's addresses
// for FQDN destinations, or in a request of its own.

const (
	problemsPath = "/problems"
	reportHeader = "Sallyport-Problems"
	// maxReported limits the problems that one agent reports to a holder.
	maxReported = 4
)

// ProblemReport is the content of that header.
type ProblemReport struct {
	Problems []cluster.Problem
}

func encodeReport(problems []cluster.Problem) string {
	text, _ := json.Marshal(problems[:min(len(problems), maxReported)]) // a Problem has only strings and numbers
	return base64.StdEncoding.EncodeToString(text)
}

// reportOf reads a request's report. A missing or malformed header gives an empty report.
func reportOf(r *http.Request) ProblemReport {
	header := r.Header.Get(reportHeader)
	var problems []cluster.Problem
	if text, err := base64.StdEncoding.DecodeString(header); err != nil || json.Unmarshal(text, &problems) != nil {
		problems = nil
	}
	return ProblemReport{Problems: problems[:min(len(problems), maxReported)]}
}

// ReportProblems reports an agent's problems with the VIP's routes, whether or not those have FQDN destinations.
func (c *Client) ReportProblems(ctx context.Context, problems []cluster.Problem) error {
	response, err := c.do(ctx, http.MethodPut, c.base+problemsPath, http.Header{reportHeader: {encodeReport(problems)}})
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusNoContent {
		return responseError(response)
	}
	return nil
}
