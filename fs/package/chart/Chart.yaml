apiVersion: v2
name: cairn
description: A distributed blob store with erasure coding, served through S3
version: 0.8.0
appVersion: 0.8.0
