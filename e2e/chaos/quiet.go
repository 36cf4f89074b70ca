package chaos

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/sallyport/sallyport/host/doctor"
)

// On a healthy site, status and doctor report only what the rows of its oddities name.

func (d Day) expects(report string) bool {
	return slices.ContainsFunc(d.Oddities, func(o *Oddity) bool { return o.report != nil && o.report.MatchString(report) })
}

// quiet returns an error if status has a problem that no oddity names.
func (r *healthyRun) quiet(ctx context.Context) error {
	if running, want := len(r.world.running()), len(r.site.gateways())+len(r.world.ClusterNodes()); running != want {
		return fmt.Errorf("%d of %d programs run", running, want)
	}
	problems, err := r.world.problems(ctx)
	if problems = slices.DeleteFunc(problems, r.day.expects); len(problems) > 0 {
		return fmt.Errorf("status has the problems %q", problems)
	}
	return err
}

// told returns an error if status lacks the report of an oddity.
func (r *healthyRun) told(ctx context.Context) error {
	problems, err := r.world.problems(ctx)
	for _, o := range r.day.Oddities {
		if o.report != nil && !slices.ContainsFunc(problems, o.report.MatchString) {
			err = errors.Join(err, fmt.Errorf("status does not report the oddity %s with %q", o.Name, o.report))
		}
	}
	return err
}

// doctorPasses returns an error if doctor fails, unless the oddities name all of its errors.
func (r *healthyRun) doctorPasses(context.Context) error {
	said, failed, err := r.world.tool("doctor", "-o", "json")
	if !failed {
		return err
	}
	var report doctor.Report
	if json.Unmarshal([]byte(said), &report) != nil || len(report.Silent) > 0 || !report.Errors() {
		return fmt.Errorf("doctor fails: %s", said)
	}
	for _, f := range report.Findings {
		if f.Severity == doctor.Error && !r.day.expects(f.Found) {
			err = errors.Join(err, fmt.Errorf("doctor fails: %+v", f))
		}
	}
	return err
}
