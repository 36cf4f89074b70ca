package main

// passes is how often each lab is built for a figure that needs it alone. The cost of a path differs a little between
// two builds of its lab.
const passes = 3

// oneLabAtATime shares the trials among the passes, and calls measure for each lab in each pass. measure builds the lab,
// runs that many trials, and removes the lab. A connection costs more while any other lab listens to netfilter's events,
// so only a baseline without programs may stand beside it.
func oneLabAtATime(labs, trials int, measure func(lab, trials int) error) error {
	for pass := range min(passes, trials) {
		share := (trials + passes - 1 - pass) / passes
		for i := range labs {
			if err := measure((i+pass)%labs, share); err != nil {
				return err
			}
		}
	}
	return nil
}
