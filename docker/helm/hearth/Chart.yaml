apiVersion: v2
name: hearth
description: A clustered XMPP server backed by a shared PostgreSQL or MariaDB database.
type: application
version: 0.2.0-dev
appVersion: "0.2.0-dev"
# The image has no shell, so the preStop hook requires the native `sleep` action.
kubeVersion: ">=1.30.0-0"
keywords: [xmpp, chat]
