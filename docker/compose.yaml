# One Hearth server, with its embedded database and automatic certificates from Let's Encrypt.
#
# The domain must point to this machine. Write the file .env beside this one, and run `docker compose up --detach`:
#
#     HEARTH_DOMAIN=example.org
#     HEARTH_ACME__AGREE_TO_TERMS=true
#     HEARTH_FIRST_ADMIN__PASSWORD=…          (for admin@example.org; without it, the log has a link to the setup)
#
# All other HEARTH_… settings can be in that file, too. The manual's chapter "Containers" says more.

name: hearth

services:
  hearth:
    image: ${IMAGE:-localhost/hearth:0.1.0}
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
    ports:
      - "5222:5222" # clients, STARTTLS
      - "5223:5223" # clients, direct TLS
      - "5269:5269" # servers of other domains
      - "443:7443" # chat page, files, invitations
      - "80:8080" # challenges of the certificate authority
      - "127.0.0.1:9091:9091" # the console, for this machine only
    volumes:
      - data:/var/lib/hearth
    read_only: true
    cap_drop: [ALL]
    security_opt: [no-new-privileges]
    restart: unless-stopped
    # A stop takes 41 s at most.
    stop_grace_period: 45s

volumes:
  data:
