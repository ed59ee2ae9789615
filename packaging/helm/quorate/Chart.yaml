apiVersion: v2
name: quorate
description: Coordination server with distributed locks, leader election, queues and configuration
type: application
version: 0.2.0
appVersion: "0.2.0"
# Older versions don't tell a pod its number.
kubeVersion: ">=1.28.0-0"
home: https://github.com/quorate/quorate
