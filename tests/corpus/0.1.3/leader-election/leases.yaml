apiVersion: v1
items:
- apiVersion: coordination.k8s.io/v1
  kind: Lease
  metadata:
    annotations:
      quorate.dev/election: '{"holder":{"metadata":"é:80","process":14976560719142856229,"revoked":null,"since_ms":1799561357038},"spec":{"acquireTime":"2027-01-10T06:09:17.038000Z","holderIdentity":"old","leaseTransitions":1,"renewTime":"2027-01-10T06:09:18.000000Z"},"token":1886976849517477,"ttl_ms":3000}'
    creationTimestamp: "2027-01-10T06:09:13Z"
    name: held
    namespace: default
    resourceVersion: "73"
    uid: 0ecd75f2-3b36-4a86-999e-8ce44aba52b9
  spec:
    acquireTime: "2027-01-10T06:09:17.038000Z"
    holderIdentity: old
    leaseDurationSeconds: 4
    leaseTransitions: 1
    renewTime: "2027-01-10T06:09:18.000000Z"
- apiVersion: coordination.k8s.io/v1
  kind: Lease
  metadata:
    annotations:
      quorate.dev/election: '{"holder":null,"spec":{"acquireTime":"2027-01-10T06:09:13.768000Z","holderIdentity":"","leaseTransitions":1,"renewTime":"2027-01-10T06:09:13.768000Z"},"token":1886976846011039,"ttl_ms":null}'
    creationTimestamp: "2027-01-10T06:09:10Z"
    name: released
    namespace: default
    resourceVersion: "70"
    uid: 68d6ca00-99d7-4055-bf11-f05860f783d0
  spec:
    acquireTime: "2027-01-10T06:09:13.768000Z"
    holderIdentity: ""
    leaseDurationSeconds: 1
    leaseTransitions: 1
    renewTime: "2027-01-10T06:09:13.768000Z"
- apiVersion: coordination.k8s.io/v1
  kind: Lease
  metadata:
    annotations:
      quorate.dev/election: '{"holder":{"metadata":"é:80","process":17618956645131334216,"revoked":["anonymous","maintenance"],"since_ms":1799561360385},"spec":{"acquireTime":"2027-01-10T06:09:20.385000Z","holderIdentity":"old","leaseTransitions":1,"renewTime":"2027-01-10T06:09:22.000000Z"},"token":1886976853027061,"ttl_ms":3000}'
    creationTimestamp: "2027-01-10T06:09:17Z"
    name: revoked
    namespace: default
    resourceVersion: "78"
    uid: 0a48de7d-fe9a-420a-88c3-81af3ff031a5
  spec:
    acquireTime: "2027-01-10T06:09:20.385000Z"
    holderIdentity: old
    leaseDurationSeconds: 4
    leaseTransitions: 1
    renewTime: "2027-01-10T06:09:22.000000Z"
kind: List
metadata:
  resourceVersion: ""
