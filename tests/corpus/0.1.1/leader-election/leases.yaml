apiVersion: v1
items:
- apiVersion: coordination.k8s.io/v1
  kind: Lease
  metadata:
    annotations:
      quorate.dev/election: '{"holder":{"metadata":"é:80","process":9994710290138099562,"revoked":null,"since_ms":1798767420410},"spec":{"acquireTime":"2027-01-01T01:37:00.410000Z","holderIdentity":"old","leaseTransitions":1,"renewTime":"2027-01-01T01:37:01.000000Z"},"token":1886144346623836,"ttl_ms":3000}'
    creationTimestamp: "2027-01-01T01:36:57Z"
    name: held
    namespace: default
    resourceVersion: "73"
    uid: 0dc524f2-a5dc-42f2-a377-088d2efe29da
  spec:
    acquireTime: "2027-01-01T01:37:00.410000Z"
    holderIdentity: old
    leaseDurationSeconds: 4
    leaseTransitions: 1
    renewTime: "2027-01-01T01:37:01.000000Z"
- apiVersion: coordination.k8s.io/v1
  kind: Lease
  metadata:
    annotations:
      quorate.dev/election: '{"holder":null,"spec":{"acquireTime":"2027-01-01T01:36:57.228000Z","holderIdentity":"","leaseTransitions":1,"renewTime":"2027-01-01T01:36:57.228000Z"},"token":1886144343247421,"ttl_ms":null}'
    creationTimestamp: "2027-01-01T01:36:54Z"
    name: released
    namespace: default
    resourceVersion: "70"
    uid: 9b68d69f-338d-41dd-9f92-12571acc0540
  spec:
    acquireTime: "2027-01-01T01:36:57.228000Z"
    holderIdentity: ""
    leaseDurationSeconds: 1
    leaseTransitions: 1
    renewTime: "2027-01-01T01:36:57.228000Z"
- apiVersion: coordination.k8s.io/v1
  kind: Lease
  metadata:
    annotations:
      quorate.dev/election: '{"holder":{"metadata":"é:80","process":9600660927107287198,"revoked":["anonymous","maintenance"],"since_ms":1798767423626},"spec":{"acquireTime":"2027-01-01T01:37:03.626000Z","holderIdentity":"old","leaseTransitions":1,"renewTime":"2027-01-01T01:37:05.000000Z"},"token":1886144349996056,"ttl_ms":3000}'
    creationTimestamp: "2027-01-01T01:37:00Z"
    name: revoked
    namespace: default
    resourceVersion: "77"
    uid: c550ac1c-4ac0-4f7a-aba0-ec1ee43ffeba
  spec:
    acquireTime: "2027-01-01T01:37:03.626000Z"
    holderIdentity: old
    leaseDurationSeconds: 4
    leaseTransitions: 1
    renewTime: "2027-01-01T01:37:05.000000Z"
kind: List
metadata:
  resourceVersion: ""
