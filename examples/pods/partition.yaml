# For Chaos Mesh: partitions the Pod etcd-0 from the other two, until this object is deleted.
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: splitbrain-partition
spec:
  action: partition
  direction: both
  mode: all
  selector:
    pods:
      default: [etcd-0]
  target:
    mode: all
    selector:
      pods:
        default: [etcd-1, etcd-2]
