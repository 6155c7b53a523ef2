apiVersion: v1
items:
- apiVersion: coordination.k8s.io/v1
  kind: Lease
  metadata:
    annotations:
      quorate.dev/election: '{"holder":{"metadata":"é:80","process":4310769612943201616,"revoked":null,"since_ms":1799057803561},"spec":{"acquireTime":"2027-01-04T10:16:43.561000Z","holderIdentity":"old","leaseTransitions":1,"renewTime":"2027-01-04T10:16:44.000000Z"},"token":1886448835426779,"ttl_ms":3000}'
    creationTimestamp: "2027-01-04T10:16:40Z"
    name: held
    namespace: default
    resourceVersion: "73"
    uid: d91f87c3-8edd-455a-9196-bde74c58f8e9
  spec:
    acquireTime: "2027-01-04T10:16:43.561000Z"
    holderIdentity: old
    leaseDurationSeconds: 4
    leaseTransitions: 1
    renewTime: "2027-01-04T10:16:44.000000Z"
- apiVersion: coordination.k8s.io/v1
  kind: Lease
  metadata:
    annotations:
      quorate.dev/election: '{"holder":null,"spec":{"acquireTime":"2027-01-04T10:16:40.268000Z","holderIdentity":"","leaseTransitions":1,"renewTime":"2027-01-04T10:16:40.268000Z"},"token":1886448831803949,"ttl_ms":null}'
    creationTimestamp: "2027-01-04T10:16:37Z"
    name: released
    namespace: default
    resourceVersion: "70"
    uid: 3962968d-1436-47ba-88fb-072632ad2653
  spec:
    acquireTime: "2027-01-04T10:16:40.268000Z"
    holderIdentity: ""
    leaseDurationSeconds: 1
    leaseTransitions: 1
    renewTime: "2027-01-04T10:16:40.268000Z"
- apiVersion: coordination.k8s.io/v1
  kind: Lease
  metadata:
    annotations:
      quorate.dev/election: '{"holder":{"metadata":"é:80","process":10703432917745230903,"revoked":["anonymous","maintenance"],"since_ms":1799057806980},"spec":{"acquireTime":"2027-01-04T10:16:46.980000Z","holderIdentity":"old","leaseTransitions":1,"renewTime":"2027-01-04T10:16:48.000000Z"},"token":1886448839011860,"ttl_ms":3000}'
    creationTimestamp: "2027-01-04T10:16:43Z"
    name: revoked
    namespace: default
    resourceVersion: "78"
    uid: ed222bed-6d16-48b8-a0f0-b12fd219ca1c
  spec:
    acquireTime: "2027-01-04T10:16:46.980000Z"
    holderIdentity: old
    leaseDurationSeconds: 4
    leaseTransitions: 1
    renewTime: "2027-01-04T10:16:48.000000Z"
kind: List
metadata:
  resourceVersion: ""
