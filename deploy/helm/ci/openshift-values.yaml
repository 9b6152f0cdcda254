# OpenShift assigns the user and the group from the namespace's range.
podSecurityContext: {runAsUser: null, runAsGroup: null, fsGroup: null}
