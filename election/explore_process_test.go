package election

import (
	"encoding/binary"
	"hash/maphash"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"time"
)

// A Machine is deterministic, so the explorer calls it only once for each state and input, and keeps the result. It
// gets a Machine back into a state by repeating the inputs that led there.

// process is one state of a Machine.
type process struct {
	boot    boot
	before  *process // nil: the machine is new
	cause   input
	memory  *Memory
	results map[input]*result
}

// boot says how a process was started.
type boot struct {
	node, flags, life, tick int8
	earlier                 *Memory
}

// input is a message, a command, or with neither the timer.
type input struct {
	tick    int8
	message *Message
	command *command
}

// command is something that a gateway or its operator tells a machine.
type command struct {
	name string
	do   func(m *Machine, now time.Duration) Ready
}

type result struct {
	process *process
	leases  []LeaseChange
	send    []flight
}

// flight is a message on its way.
type flight struct {
	message  *Message
	from, to int8
}

// noJitter makes every jitter zero. With 0, rand's rejection sampling would never end.
type noJitter struct{}

func (noJitter) Uint64() uint64 { return 1 }

func (in input) apply(m *Machine) Ready {
	switch now := timeOf(in.tick); {
	case in.message != nil:
		return deliver(m, now, *in.message)
	case in.command != nil:
		return in.command.do(m, now)
	default:
		return m.Tick(now)
	}
}

func (x *explorer) machine(p *process) *Machine {
	if p.before != nil {
		m := x.machine(p.before)
		p.cause.apply(m)
		return m
	}
	cfg := x.flags[p.boot.flags]
	cfg.ID = five[p.boot.node]
	cfg.Incarnation = uint64(p.boot.life)
	cfg.VIPs = []string{vip}
	cfg.PreviousRun = *p.boot.earlier
	if x.forgets {
		cfg.PreviousRun = Memory{}
	}
	m, err := New(cfg, timeOf(p.boot.tick))
	if err != nil {
		panic(err)
	}
	m.rand = rand.New(noJitter{})
	if x.weaken != nil {
		x.weaken(m)
	}
	return m
}

func (x *explorer) result(p *process, in input) *result {
	if r := p.results[in]; r != nil {
		return r
	}
	m := x.live[p.boot.node].machine
	if x.live[p.boot.node].process != p {
		m = x.machine(p)
	}
	ready := in.apply(m)
	memory := m.Memory()
	next := &process{boot: p.boot, before: p, cause: in, memory: intern(x, x.memories, &memory, &memory), results: map[input]*result{}}
	r := &result{process: intern(x, x.processes, []any{p.boot, m}, next), leases: ready.Leases}
	for _, out := range ready.Send {
		message := intern(x, x.messages, &out.Message, &out.Message)
		for to := range x.size() {
			if to != p.boot.node && (out.To == "" || out.To == five[to]) {
				r.send = append(r.send, flight{message, p.boot.node, to})
			}
		}
	}
	x.live[p.boot.node].process = r.process
	x.live[p.boot.node].machine = m
	p.results[in] = r
	return r
}

// intern returns the first value that was given with equal content.
func intern[T any](x *explorer, known map[uint64]*T, content any, value *T) *T {
	x.buffer = appendValue(x.buffer[:0], reflect.ValueOf(content))
	key := maphash.Bytes(x.seed, x.buffer)
	if known[key] == nil {
		known[key] = value
	}
	return known[key]
}

// appendValue serialises by reflection, so that no new field of a Machine can be forgotten. It leaves out the
// configuration, which boot stands for, and what only spreading and readiness read.
func appendValue(b []byte, v reflect.Value) []byte {
	switch v.Kind() {
	case reflect.Bool:
		if v.Bool() {
			return append(b, 1)
		}
		return append(b, 0)
	case reflect.Float64:
		return binary.AppendUvarint(b, math.Float64bits(v.Float()))
	case reflect.String:
		return append(append(b, v.String()...), 0)
	case reflect.Pointer, reflect.Interface:
		if v.IsNil() {
			return append(b, 0)
		}
		return appendValue(append(b, 1), v.Elem())
	case reflect.Struct:
		for i := range v.NumField() {
			switch f := v.Field(i); f.Type() {
			case reflect.TypeFor[*Machine](), reflect.TypeFor[Config](), reflect.TypeFor[rules](), reflect.TypeFor[disruptions](), reflect.TypeFor[otherHolders]():
			default:
				b = appendValue(b, f)
			}
		}
		return b
	case reflect.Slice, reflect.Array:
		b = append(b, byte(v.Len()))
		for i := range v.Len() {
			b = appendValue(b, v.Index(i))
		}
		return b
	case reflect.Map:
		keys := v.MapKeys()
		slices.SortFunc(keys, func(a, b reflect.Value) int { return strings.Compare(a.String(), b.String()) })
		b = append(b, byte(len(keys)))
		for _, key := range keys {
			b = appendValue(appendValue(b, key), v.MapIndex(key))
		}
		return b
	}
	if v.CanInt() {
		return binary.AppendVarint(b, v.Int())
	}
	return binary.AppendUvarint(b, v.Uint())
}
