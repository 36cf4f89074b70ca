package aws

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/xml"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	sdk "github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/sts"

	"github.com/sallyport/sallyport/internal/safefile"
	"github.com/sallyport/sallyport/vip"
)

// maxResponseBytes is the size limit of a response. The route tables of a VPC are the largest.
const maxResponseBytes = 8 << 20

// api calls EC2's query API. The SDK's generated client would take minutes and gigabytes to compile.
type api struct {
	endpoint, region string
	keys             sdk.Credentials
	client           sdk.HTTPClient
}

func openAPI(ctx context.Context) (*api, error) {
	cfg, err := config.LoadDefaultConfig(ctx, config.WithRetryMaxAttempts(1), config.WithEC2IMDSRegion())
	if err != nil {
		return nil, fmt.Errorf("load the AWS configuration: %w: check AWS_REGION and AWS_PROFILE", err)
	}
	if cfg.Region == "" {
		return nil, errors.New("the AWS region is unknown: set AWS_REGION")
	}
	keys, err := cfg.Credentials.Retrieve(ctx)
	if err != nil {
		return nil, fmt.Errorf("no AWS credentials: give the gateways an IAM role, or set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY: %w", err)
	}
	endpoint, err := endpointOf(ctx, cfg)
	if err != nil {
		return nil, fmt.Errorf("find EC2's endpoint in %s: %w", cfg.Region, err)
	}
	a := &api{endpoint: endpoint, region: cfg.Region, keys: keys, client: cfg.HTTPClient}
	if a.client == nil {
		a.client = http.DefaultClient
	}
	return a, nil
}

// endpointOf returns EC2's URL. The SDK's rules for STS stand in for those of EC2, whose client is too large. Both name
// their endpoints alike in every partition, also for FIPS and dual-stack.
func endpointOf(ctx context.Context, cfg sdk.Config) (string, error) {
	if given := cmp.Or(os.Getenv("AWS_ENDPOINT_URL_EC2"), sdk.ToString(cfg.BaseEndpoint)); given != "" {
		return given, nil
	}
	wants := sts.NewFromConfig(cfg).Options().EndpointOptions
	found, err := sts.NewDefaultEndpointResolverV2().ResolveEndpoint(ctx, sts.EndpointParameters{
		Region: &cfg.Region, UseFIPS: new(wants.UseFIPSEndpoint == sdk.FIPSEndpointStateEnabled),
		UseDualStack: new(wants.UseDualStackEndpoint == sdk.DualStackEndpointStateEnabled),
	})
	return strings.Replace(found.URI.String(), "https://sts", "https://ec2", 1), err
}

// errorResponse is an error response of EC2.
type errorResponse struct {
	action  string
	Code    string `xml:"Errors>Error>Code"`
	Message string `xml:"Errors>Error>Message"`
}

func (r *errorResponse) Error() string {
	// Cut off the long encoded text that EC2 appends to an authorization failure.
	message, _, _ := strings.Cut(r.Message, " Encoded authorization failure message")
	switch r.Code {
	case "UnauthorizedOperation":
		return fmt.Sprintf("ec2:%s is not permitted: add it to the gateways' IAM policy: %s", r.action, message)
	case "AuthFailure", "SignatureDoesNotMatch", "RequestExpired":
		return fmt.Sprintf("ec2:%s: %s: check the credentials and this host's clock",
			r.action, r.Code) // the message may quote the request
	}
	return fmt.Sprintf("ec2:%s: %s: %s", r.action, r.Code, message)
}

func hasErrorCode(err error, code string) bool {
	r, is := errors.AsType[*errorResponse](err)
	return is && r.Code == code
}

// call makes one request, and decodes the response into result. The parameters alternate between names and values.
func (a *api) call(ctx context.Context, action string, result any, parameters ...string) error {
	if err := a.request(ctx, action, result, parameters); err != nil {
		return vip.APIError{Err: err}
	}
	return nil
}

func (a *api) request(ctx context.Context, action string, result any, parameters []string) error {
	form := url.Values{"Action": {action}, "Version": {"2016-11-15"}}
	for i := 0; i < len(parameters); i += 2 {
		form.Set(parameters[i], parameters[i+1])
	}
	status, text, err := a.post(ctx, form.Encode())
	if err != nil {
		return fmt.Errorf("ec2:%s: %w", action, err)
	}
	if status != http.StatusOK {
		r := &errorResponse{action: action}
		if xml.Unmarshal(text, r) != nil || r.Code == "" {
			return fmt.Errorf("ec2:%s: %s responds with HTTP status %d", action, a.endpoint, status)
		}
		return r
	}
	// Check the root element: the page of an HTTP proxy must not be decoded as an empty list.
	var root struct{ XMLName xml.Name }
	if xml.Unmarshal(text, &root) != nil || root.XMLName.Local != action+"Response" {
		return fmt.Errorf("ec2:%s: the response of %s is not from EC2: check the endpoint and HTTPS_PROXY", action, a.endpoint)
	}
	return xml.Unmarshal(text, result)
}

func (a *api) post(ctx context.Context, body string) (status int, text []byte, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, a.endpoint, strings.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	bodyHash := fmt.Sprintf("%x", sha256.Sum256([]byte(body)))
	if err := v4.NewSigner().SignHTTP(ctx, a.keys, req, bodyHash, "ec2", a.region, time.Now()); err != nil {
		return 0, nil, err
	}
	resp, err := a.client.Do(req)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()
	text, err = safefile.ReadAll(resp.Body, "the response", maxResponseBytes)
	return resp.StatusCode, text, err
}
