# A secured cluster of three nodes, each on its own machine. The nodes' folders are made here, and
# become secrets:
#
#   host=tenure-nodes.tenure.svc
#   tenure init --out cluster --host tenure,tenure.tenure.svc \
#     --node 1=tenure-0.$host:7601,tenure-0.$host:7701 \
#     --node 2=tenure-1.$host:7601,tenure-1.$host:7701 \
#     --node 3=tenure-2.$host:7601,tenure-2.$host:7701
#   kubectl apply -k .
#
# The pods are not ready until you create the cluster. Do that once, when they are running:
#
#   kubectl --namespace tenure port-forward pod/tenure-0 7601 &
#   tenure cluster create --ca cluster/ca.crt --credential-file cluster/admin.credential
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: tenure
resources:
  - namespace.yaml
  - services.yaml
  - nodes.yaml
  # For hourly backups. Its first lines say what it needs.
  # - backup.yaml
# Name your registry's image here.
images:
  - name: tenure
    newName: tenure
    newTag: latest
# Names without a hash: a node reads a new certificate while it runs, and need not start again.
generatorOptions:
  disableNameSuffixHash: true
secretGenerator:
  - name: tenure-0
    files:
      - cluster/node-1/tenure.toml
      - cluster/node-1/node.crt
      - cluster/node-1/node.key
      - cluster/node-1/ca.crt
  - name: tenure-1
    files:
      - cluster/node-2/tenure.toml
      - cluster/node-2/node.crt
      - cluster/node-2/node.key
      - cluster/node-2/ca.crt
  - name: tenure-2
    files:
      - cluster/node-3/tenure.toml
      - cluster/node-3/node.crt
      - cluster/node-3/node.key
      - cluster/node-3/ca.crt
