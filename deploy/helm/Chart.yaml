apiVersion: v2
name: ringcache
description: A distributed, replicated in-memory cache for Node.js.
version: 2.0.0
appVersion: 2.0.0
kubeVersion: '>=1.27.0-0'
