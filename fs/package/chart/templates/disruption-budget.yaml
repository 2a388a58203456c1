apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "cairn.name" . }}
  labels: {{ include "cairn.labels" . }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "cairn.labels" . }}
