// Package v1alpha1 is the API of Sallyport: EgressRoute, and the annotation by
// which pods and namespaces opt in to one.
//
// +kubebuilder:object:generate=true
// +groupName=sallyport.dev
package v1alpha1

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// Names of the API.
const (
	Group   = "sallyport.dev"
	Version = "v1alpha1"
	Kind    = "EgressRoute"
	Plural  = "egressroutes"

	// RoutesAnnotation lists a pod's routes, separated by commas. On a namespace, it applies to each pod that lacks the annotation.
	RoutesAnnotation = Group + "/egress-routes"

	// LoadBalancerClass is the spec.loadBalancerClass of a Service that partners reach at a VIP (a callback). The Service's
	// RoutesAnnotation names the routes whose VIPs it uses.
	LoadBalancerClass = Group + "/vip"
)

// Types of an EgressRoute's conditions.
const (
	// Accepted: the spec is valid and a gateway is configured to hold its VIP.
	Accepted = "Accepted"
	// Programmed: the VIP is held, and the holder carries out the current spec and knows of no outage.
	Programmed = "Programmed"
	// Ready has the status of Programmed, and the reason of the first condition that is false.
	Ready = "Ready"
	// Dropping is present only while the route drops all or part of its pods' traffic.
	Dropping = "Dropping"
)

// GroupVersion of this package.
var GroupVersion = schema.GroupVersion{Group: Group, Version: Version}

// AddToScheme makes the types of this package known to a scheme.
func AddToScheme(s *runtime.Scheme) error {
	s.AddKnownTypes(GroupVersion, &EgressRoute{}, &EgressRouteList{})
	metav1.AddToGroupVersion(s, GroupVersion)
	return nil
}
