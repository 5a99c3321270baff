# Three Hearth servers, PostgreSQL, HAProxy and coturn on one machine.
#
# Write the file .env beside this one, and run `docker compose --file compose.cluster.yaml up --detach`:
#
#     HEARTH_DOMAIN=example.org
#     HEARTH_FIRST_ADMIN__PASSWORD=…          (for admin@example.org)
#     HEARTH_SECRET_KEY=…                     (from `openssl rand -hex 32`)
#     POSTGRES_PASSWORD=…                     (from `openssl rand -hex 16`)
#
# Then open https://localhost:9091/cluster, and switch clustering on. The manual's chapter "Containers" says more.

name: hearth-cluster

x-hearth: &hearth
  image: ${IMAGE:-localhost/hearth:0.2.0-dev}
  env_file: .env
  environment: &environment
    HEARTH_DOMAIN: ${HEARTH_DOMAIN:?write your domain into .env}
    HEARTH_SECRET_KEY: ${HEARTH_SECRET_KEY:?write the output of openssl rand -hex 32 into .env}
    # Without encryption, because the connection never leaves this machine.
    HEARTH_DATABASE__URL: postgres://hearth:${POSTGRES_PASSWORD}@postgres/hearth?sslmode=disable
    HEARTH_PROPERTIES__HTTP__PUBLIC_URL: ${HEARTH_PROPERTIES__HTTP__PUBLIC_URL:-https://${HEARTH_DOMAIN}}
    # HAProxy's address. It tells the servers the address of each client.
    HEARTH_PROPERTIES__PROXY_PROTOCOL__BALANCERS: ${NETWORK:-172.29.52}.2
  # The servers wait for the database by themselves. This makes it stop after them.
  depends_on: [postgres]
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  restart: unless-stopped
  # A server that stops first hands its clients over to the others. That takes 43 s at most.
  stop_grace_period: 45s

services:
  # Each server has a console for the whole cluster, which only this machine can reach. Each also has a proxy for
  # files between older clients. Both clients must reach the same server, so these ports do not pass HAProxy.
  hearth1:
    <<: *hearth
    build:
      context: ..
      dockerfile: docker/Dockerfile
    hostname: hearth1
    environment:
      <<: *environment
      HEARTH_PROXY65__LISTEN: 0.0.0.0:7777,[::]:7777
    ports: ["127.0.0.1:9091:9091", "7777:7777"]
    volumes: ["hearth1:/var/lib/hearth", "coturn:/etc/coturn"]

  hearth2:
    <<: *hearth
    hostname: hearth2
    environment:
      <<: *environment
      HEARTH_PROXY65__LISTEN: 0.0.0.0:7778,[::]:7778
    ports: ["127.0.0.1:9092:9091", "7778:7778"]
    volumes: ["hearth2:/var/lib/hearth", "coturn:/etc/coturn"]

  hearth3:
    <<: *hearth
    hostname: hearth3
    environment:
      <<: *environment
      HEARTH_PROXY65__LISTEN: 0.0.0.0:7779,[::]:7779
    ports: ["127.0.0.1:9093:9091", "7779:7779"]
    volumes: ["hearth3:/var/lib/hearth", "coturn:/etc/coturn"]

  postgres:
    image: docker.io/library/postgres:17
    environment:
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:?write the output of openssl rand -hex 16 into .env}
    volumes:
      - postgres:/var/lib/postgresql/data
      - ./postgres-init.sql:/docker-entrypoint-initdb.d/hearth.sql:ro,z
    shm_size: 256m
    restart: unless-stopped

  haproxy:
    image: docker.io/library/haproxy:3.2
    # So that it finds their names at its start.
    depends_on: [hearth1, hearth2, hearth3]
    ports:
      - "5222:5222" # clients, STARTTLS
      - "5223:5223" # clients, direct TLS
      - "5269:5269" # servers of other domains
      - "443:443" # chat page, files, invitations
      - "80:80" # challenges of certificate authorities
    volumes: ["./haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro,z"]
    networks:
      default:
        ipv4_address: ${NETWORK:-172.29.52}.2
    sysctls:
      # HAProxy is not root.
      net.ipv4.ip_unprivileged_port_start: 0
    read_only: true
    cap_drop: [ALL]
    security_opt: [no-new-privileges]
    restart: unless-stopped
    # With the signal of its image, HAProxy would wait for all clients to leave.
    stop_signal: SIGTERM

  # The relay for calls. It waits for `docker compose exec hearth1 hearth calls setup`.
  coturn:
    image: docker.io/coturn/coturn:4.17.0
    # It needs the real addresses of its clients, and hundreds of UDP ports.
    network_mode: host
    # The user of Hearth's image, whose container prepares the volume.
    user: "65532:65532"
    depends_on: [hearth1]
    volumes: ["coturn:/etc/coturn"]
    tmpfs: ["/var/lib/coturn:mode=1777"]
    # Tells Hearth the addresses of the machine. When the configuration changes, it ends and is restarted.
    entrypoint:
      - bash
      - -c
      - |
        trap exit TERM
        cd /etc/coturn
        hostname --all-ip-addresses > addresses
        until [ -r turnserver.conf ]; do sleep 1; done
        used=$$(cat turnserver.conf)
        turnserver -c /etc/coturn/turnserver.conf --use-auth-secret --pidfile= &
        while kill -0 $$! && [ "$$(cat turnserver.conf)" = "$$used" ]; do sleep 1; done
    read_only: true
    cap_drop: [ALL]
    # The program in the image has this capability, and does not start without it.
    cap_add: [NET_BIND_SERVICE]
    security_opt: [no-new-privileges]
    restart: unless-stopped

networks:
  default:
    ipam:
      config:
        # If this machine uses these addresses already, write another NETWORK into .env.
        - subnet: ${NETWORK:-172.29.52}.0/24
          ip_range: ${NETWORK:-172.29.52}.128/25

volumes:
  hearth1:
  hearth2:
  hearth3:
  postgres:
  coturn:
