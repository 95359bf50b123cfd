# A secured cluster of three nodes on one machine. Each has its folder, with its key and its data.
#
#   tenure init --out cluster --node 1=node-1:7601,node-1:7701 \
#     --node 2=node-2:7602,node-2:7702 --node 3=node-3:7603,node-3:7703
#   TENURE_USER=0:0 podman compose up --detach
#   export TENURE_CA=cluster/ca.crt TENURE_CREDENTIAL_FILE=cluster/admin.credential
#   tenure cluster create      # only the first time
#
# TENURE_USER is the owner of the folders, as a container sees it. Under rootless Podman or Docker you are
# 0:0 there, and no root of the machine. With an engine that runs as root, write $(id -u):$(id -g).
name: tenure

x-node: &node
  image: tenure
  build: .
  command: ["server", "--config", "/node/tenure.toml"]
  # No other user may read the keys.
  user: "${TENURE_USER:-1000:1000}"
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: on-failure
  # A node hands over its leadership, and ends by itself within 20 s.
  stop_grace_period: 30s

# With SELinux, `Z` lets the container read its folder.
services:
  node-1:
    <<: *node
    environment: { TENURE_BIND_HTTP: "0.0.0.0:7601", TENURE_BIND_RPC: "0.0.0.0:7701" }
    volumes: ["./cluster/node-1:/node:Z"]
    ports: ["127.0.0.1:7601:7601", "127.0.0.1:7701:7701"]
  node-2:
    <<: *node
    environment: { TENURE_BIND_HTTP: "0.0.0.0:7602", TENURE_BIND_RPC: "0.0.0.0:7702" }
    volumes: ["./cluster/node-2:/node:Z"]
    ports: ["127.0.0.1:7602:7602", "127.0.0.1:7702:7702"]
  node-3:
    <<: *node
    environment: { TENURE_BIND_HTTP: "0.0.0.0:7603", TENURE_BIND_RPC: "0.0.0.0:7703" }
    volumes: ["./cluster/node-3:/node:Z"]
    ports: ["127.0.0.1:7603:7603", "127.0.0.1:7703:7703"]
