// Package status defines what a daemon reports about itself and its VIPs. The command "sallyport status", the status
// page, the metrics, doctor, trace and the status of an EgressRoute are all derived from these types. Their JSON names
// are a public interface.
package status
