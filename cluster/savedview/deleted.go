package savedview

import "github.com/sallyport/sallyport/cluster"

// The file of the deleted routes has the format of a view. A route's Created is stored for DeletedAt, and its FailOpen for
// OnlyTerminating.

// SaveDeleted writes a node's deleted routes to the file.
func SaveDeleted(file string, deleted cluster.DeletedRoutes) error {
	routes := each(deleted.Routes, func(r cluster.DeletedRoute) cluster.Route {
		return cluster.Route{
			Name: r.Name, NamespaceSelector: r.NamespaceSelector, PodSelector: r.PodSelector, Destinations: r.Destinations,
			Created: r.DeletedAt, RouteOptions: cluster.RouteOptions{FailOpen: r.OnlyTerminating},
		}
	})
	return Save(file, cluster.Snapshot{Routes: routes, Pods: deleted.Pods, Namespaces: deleted.Namespaces})
}

// RestoreDeleted reads what SaveDeleted has written.
func RestoreDeleted(file string) (cluster.DeletedRoutes, error) {
	s, err := Restore(file)
	routes := each(s.Routes, func(r cluster.Route) cluster.DeletedRoute {
		return cluster.DeletedRoute{
			Name: r.Name, NamespaceSelector: r.NamespaceSelector, PodSelector: r.PodSelector, Destinations: r.Destinations,
			DeletedAt: r.Created, OnlyTerminating: r.FailOpen,
		}
	})
	return cluster.DeletedRoutes{Routes: routes, Pods: s.Pods, Namespaces: s.Namespaces}, err
}
