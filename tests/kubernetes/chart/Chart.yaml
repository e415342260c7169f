apiVersion: v2
name: web
version: 1.0.0
description: A web server with a hook, a subchart and a resource of its own kind
dependencies:
- {name: greeting, version: 1.0.0}
