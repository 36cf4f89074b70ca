package lab

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
)

// Beginning is what a lab was when its first test began, by which the next can begin alike.
type Beginning struct {
	options     Options
	manifests   map[string]string
	annotations map[string]map[string]string
	hosts       map[string]int
	programs    map[programKey][]string
	selection   selection
}

// Beginning of a lab whose programs run.
func (l *Lab) Beginning() (*Beginning, error) {
	b := &Beginning{options: l.Options, annotations: map[string]map[string]string{}, hosts: l.namespaces(), programs: map[programKey][]string{}}
	for _, p := range l.running() {
		b.programs[programKey{p.Role, p.Node}] = p.line
	}
	for _, p := range l.Pods() {
		b.annotations[p.Name] = maps.Clone(p.Annotations)
	}
	b.selection.become(&l.Manifests.selection)
	var err error
	b.manifests, err = l.Manifests.all()
	return b, err
}

// namespaces are those of the hosts, pods included: a host that was made anew has another.
func (l *Lab) namespaces() map[string]int {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := map[string]int{}
	for short, m := range l.hosts {
		all[short] = m.FD()
	}
	return all
}

func (l *Lab) running() (all []*Program) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, p := range l.programs {
		if p.Alive() {
			all = append(all, p)
		}
	}
	return all
}

// Again ends what a test began, pods and programs included, heals what it cut, and gives back the manifests and
// the programs that ran. It says false of a lab that has lost a host. What else the test changed on hosts is not
// looked at. The partner keeps its refusals, because the lab takes a moment to settle.
func (l *Lab) Again(b *Beginning) (bool, error) {
	errs := []error{l.recorder.takeAll(), l.hangUp()}
	now := l.namespaces()
	for short := range now {
		if _, was := b.hosts[short]; was {
			continue
		}
		if _, err := l.Pod(short); err != nil {
			return false, errors.Join(errs...)
		}
		errs = append(errs, l.LosePod(short))
		delete(now, short)
	}
	if !maps.Equal(now, b.hosts) {
		return false, errors.Join(errs...)
	}
	l.Options = b.options
	errs = append(errs, l.Heal())
	l.mu.Lock()
	for name, p := range l.pods {
		p.Annotations = maps.Clone(b.annotations[name])
	}
	l.mu.Unlock()
	errs = append(errs, l.Manifests.become(b.manifests), l.runAgain(b.programs))
	l.Manifests.selection.become(&b.selection)
	l.Partner.Forget()
	errs = append(errs, l.saveChange())
	return true, errors.Join(errs...)
}

// runAgain leaves alone what runs as it did, and starts the rest.
func (l *Lab) runAgain(programs map[programKey][]string) error {
	var errs []error
	as := map[programKey]bool{}
	for _, p := range l.running() {
		key := programKey{p.Role, p.Node}
		if as[key] = slices.Equal(p.line, programs[key]); as[key] {
			errs = append(errs, p.Continue())
		} else {
			errs = append(errs, p.Kill())
		}
	}
	for key, line := range programs {
		if !as[key] {
			_, err := l.run(key, line)
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// become has the folder hold these files and no others.
func (m *Manifests) become(files map[string]string) error {
	now, err := m.all()
	errs := []error{err}
	for file, text := range files {
		if now[file] != text {
			errs = append(errs, m.WriteText(file, text))
		}
	}
	for file := range now {
		if _, was := files[file]; !was {
			errs = append(errs, os.Remove(filepath.Join(m.Dir, file)))
		}
	}
	return errors.Join(errs...)
}

// all files, by name.
func (m *Manifests) all() (map[string]string, error) {
	entries, err := os.ReadDir(m.Dir)
	if err != nil {
		return nil, fmt.Errorf("read the manifests: %w", err)
	}
	files := map[string]string{}
	for _, e := range entries {
		text, err := os.ReadFile(filepath.Join(m.Dir, e.Name()))
		if err != nil {
			return nil, fmt.Errorf("read the manifests: %w", err)
		}
		files[e.Name()] = string(text)
	}
	return files, nil
}
