//! An API server of Kubernetes with its etcd.
