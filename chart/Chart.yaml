apiVersion: v2
name: gitquorum
description: A replicated Git server
version: 0.11.0
appVersion: 0.11.0
kubeVersion: ">=1.27.0-0"
