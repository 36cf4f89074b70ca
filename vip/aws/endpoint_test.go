package aws

import (
	"strings"
	"testing"
)

func TestTheEndpointFollowsThePartitionAndTheSDKsSettings(t *testing.T) {
	for settings, want := range map[string]string{
		"AWS_REGION=us-east-1":                                          "https://ec2.us-east-1.amazonaws.com",
		"AWS_REGION=cn-north-1":                                         "https://ec2.cn-north-1.amazonaws.com.cn",
		"AWS_REGION=eusc-de-east-1":                                     "https://ec2.eusc-de-east-1.amazonaws.eu",
		"AWS_REGION=us-east-1 AWS_USE_FIPS_ENDPOINT=true":               "https://ec2-fips.us-east-1.amazonaws.com",
		"AWS_REGION=us-gov-west-1 AWS_USE_FIPS_ENDPOINT=true":           "https://ec2.us-gov-west-1.amazonaws.com",
		"AWS_REGION=us-east-1 AWS_USE_DUALSTACK_ENDPOINT=true":          "https://ec2.us-east-1.api.aws",
		"AWS_REGION=us-east-1 AWS_ENDPOINT_URL_EC2=https://ec2.example": "https://ec2.example",
	} {
		t.Run(settings, func(t *testing.T) {
			for setting := range strings.FieldsSeq(settings + " AWS_EC2_METADATA_DISABLED=true AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=secret") {
				name, value, _ := strings.Cut(setting, "=")
				t.Setenv(name, value)
			}
			if a, err := openAPI(t.Context()); err != nil || a.endpoint != want {
				t.Errorf("got %+v (%v), want %s", a, err, want)
			}
		})
	}
}
