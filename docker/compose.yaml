# One Hearth server, with its embedded database and automatic certificates from Let's Encrypt.
#
# The domain must point to this machine. Write the file .env beside this one, and run `docker compose up --detach`:
#
#     HEARTH_DOMAIN=example.org
#     HEARTH_ACME__AGREE_TO_TERMS=true
#     HEARTH_FIRST_ADMIN__PASSWORD=…          (for admin@example.org; without it, the log has a link to the setup)
#
# For calls, run `docker compose exec hearth hearth calls setup` afterwards.
#
# All other HEARTH_… settings can be in that file, too. The manual's chapter "Containers" says more.

name: hearth

services:
  hearth:
    image: ${IMAGE:-localhost/hearth:0.2.0-dev}
    build:
      context: ..
      dockerfile: docker/Dockerfile
    hostname: hearth
    env_file: .env
    environment:
      HEARTH_DOMAIN: ${HEARTH_DOMAIN:?write your domain into .env}
      HEARTH_ACME__AGREE_TO_TERMS: ${HEARTH_ACME__AGREE_TO_TERMS:?read the terms of Let's Encrypt, and set it to true in .env}
      HEARTH_PROPERTIES__ACME__ENABLED: ${HEARTH_PROPERTIES__ACME__ENABLED:-true}
      HEARTH_PROPERTIES__HTTP__PUBLIC_URL: ${HEARTH_PROPERTIES__HTTP__PUBLIC_URL:-https://${HEARTH_DOMAIN}}
      HEARTH_PROXY65__LISTEN: ${HEARTH_PROXY65__LISTEN:-0.0.0.0:7777,[::]:7777}
    ports:
      - "5222:5222" # clients, STARTTLS
      - "5223:5223" # clients, direct TLS
      - "5269:5269" # servers of other domains
      - "7777:7777" # files between older clients
      - "443:7443" # chat page, files, invitations
      - "80:8080" # challenges of the certificate authority
      - "127.0.0.1:9091:9091" # the console, for this machine only
    volumes:
      - data:/var/lib/hearth
      - coturn:/etc/coturn
    read_only: true
    cap_drop: [ALL]
    security_opt: [no-new-privileges]
    restart: unless-stopped
    # A stop takes 43 s at most.
    stop_grace_period: 45s

  # The relay for calls. It waits for `docker compose exec hearth hearth calls setup`.
  coturn:
    image: docker.io/coturn/coturn:4.17.0
    # It needs the real addresses of its clients, and hundreds of UDP ports.
    network_mode: host
    # The user of Hearth's image, whose container prepares the volume.
    user: "65532:65532"
    depends_on: [hearth]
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

volumes:
  data:
  coturn:
