apiVersion: v2
name: hearth
description: An XMPP chat server. Its pods share a PostgreSQL or MariaDB database, and are one cluster.
type: application
version: 0.2.0-dev
appVersion: "0.2.0-dev"
# The image has no shell, so the pause before a stop needs the lifecycle action `sleep`.
kubeVersion: ">=1.30.0-0"
keywords: [xmpp, chat]
