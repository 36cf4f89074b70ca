package kube

import (
	"bytes"
	"reflect"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"sigs.k8s.io/randfill"

	"github.com/sallyport/sallyport/host/source/objects"
)

// watched returns the object as a watch with these serializers delivers it.
func watched[T runtime.Object](t *testing.T, serializers runtime.NegotiatedSerializer, object T) T {
	t.Helper()
	info, _ := runtime.SerializerInfoForMediaType(serializers.SupportedMediaTypes(), runtime.ContentTypeProtobuf)
	raw, err := runtime.Encode(codecs.EncoderForVersion(info.Serializer, corev1.SchemeGroupVersion), object)
	if err != nil {
		t.Fatal(err)
	}
	raw, _ = (&metav1.WatchEvent{Type: "ADDED", Object: runtime.RawExtension{Raw: raw}}).Marshal()
	var event metav1.WatchEvent
	if err := runtime.DecodeInto(info.StreamSerializer, raw, &event); err != nil {
		t.Fatal(err)
	}
	got, err := runtime.Decode(info.Serializer, event.Object.Raw)
	if err != nil {
		t.Fatal(err)
	}
	return got.(T)
}

// sameWhenTrimmed fills every field of an object, so that it fails if convert begins to read one that is trimmed.
func sameWhenTrimmed[T runtime.Object, V, E any](t *testing.T, empty func() T, convert func(T) (V, E)) (last T) {
	t.Helper()
	for seed := range int64(20) {
		object := empty()
		randfill.NewWithSeed(seed).NilChance(0).NumElements(1, 2).Fill(object)
		last = watched(t, trimming{codecs}, object)
		got, gotErrs := convert(last)
		want, wantErrs := convert(watched(t, codecs, object))
		if !reflect.DeepEqual(got, want) || !reflect.DeepEqual(gotErrs, wantErrs) {
			t.Fatalf("trimmed: %+v, %v\nwhole: %+v, %v", got, gotErrs, want, wantErrs)
		}
	}
	return last
}

func TestTrimmingRemovesOnlyWhatIsNotRead(t *testing.T) {
	pod := sameWhenTrimmed(t, func() *corev1.Pod { return &corev1.Pod{} }, objects.Pod)
	if pod.ManagedFields != nil || pod.Spec.Containers != nil || pod.Status.ContainerStatuses != nil {
		t.Error("a Pod is not trimmed")
	}
	node := sameWhenTrimmed(t, func() *corev1.Node { return &corev1.Node{} }, objects.Node)
	if node.ManagedFields != nil || node.Status.Images != nil {
		t.Error("a Node is not trimmed")
	}
	emptyNode := func() *corev1.Node { return &corev1.Node{} }
	sameWhenTrimmed(t, emptyNode, func(n *corev1.Node) (corev1.NodeConditionType, corev1.ConditionStatus) {
		return n.Status.Conditions[0].Type, n.Status.Conditions[0].Status // for Agentless
	})
	expired := &metav1.Status{Status: metav1.StatusFailure, Message: "too old resource version", Reason: metav1.StatusReasonExpired, Code: 410}
	if got, want := watched(t, trimming{codecs}, expired), watched(t, codecs, expired); !reflect.DeepEqual(got, want) {
		t.Errorf("an error is changed to %+v", got)
	}
}

func TestTrimmingLeavesATruncatedMessageToTheDecoder(t *testing.T) {
	whole, _ := (&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "a"}, Spec: corev1.PodSpec{Containers: make([]corev1.Container, 1)}}).Marshal()
	for size := range whole {
		trimmed := ofPod.apply(bytes.Clone(whole[:size]))
		if got, want := new(corev1.Pod).Unmarshal(trimmed), new(corev1.Pod).Unmarshal(whole[:size]); (got == nil) != (want == nil) {
			t.Errorf("%d bytes: %v, and untrimmed %v", size, got, want)
		}
	}
}
