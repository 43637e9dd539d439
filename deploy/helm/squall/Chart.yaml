apiVersion: v2
name: squall
description: Masters and workers of Squall, a distributed real-time stream processor
type: application
version: 0.6.0-dev
appVersion: "0.6.0-dev"
