# A secured cluster of three nodes on one machine. Each has its folder, with its key and its data.
#
#   tenure init --out cluster --node 1=node-1:7601,node-1:7701 \
#     --node 2=node-2:7602,node-2:7702 --node 3=node-3:7603,node-3:7703
#   TENURE_USER=$(id -u):$(id -g) podman compose up --detach
#   export TENURE_CA=cluster/ca.crt TENURE_CREDENTIAL_FILE=cluster/admin.credential
#   tenure cluster status
name: tenure

x-node: &node
  image: tenure
  build: .
  command: ["server", "--config", "/node/tenure.toml"]
  # The owner of the folders. No other user may read the keys.
  user: "${TENURE_USER:-1000:1000}"
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: on-failure
  # A node hands over its leadership, and ends by itself within 20 s.
  stop_grace_period: 30s

services:
  node-1:
    <<: *node
    volumes: ["./cluster/node-1:/node"]
    ports: ["127.0.0.1:7601:7601", "127.0.0.1:7701:7701"]
  node-2:
    <<: *node
    volumes: ["./cluster/node-2:/node"]
    ports: ["127.0.0.1:7602:7602", "127.0.0.1:7702:7702"]
  node-3:
    <<: *node
    volumes: ["./cluster/node-3:/node"]
    ports: ["127.0.0.1:7603:7603", "127.0.0.1:7703:7703"]
