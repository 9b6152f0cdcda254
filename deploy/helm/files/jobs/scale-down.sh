#!/bin/bash
# The jobs around a change of brokers.count. The argument is `drain` before the change, and `unregister` after it.
# `verify` changes nothing. It fails if a broker was removed without these two, and still has replicas.
set -euo pipefail
# shellcheck source=/dev/null
source /etc/vltava/client.sh
: "${BROKER_COUNT:?}" "${POD_PREFIX:?}" "${POD_DOMAIN:?}" "${THROTTLE:?}"

# Sorts the release's registered brokers into those that leave, those of them that still run, and those that an
# unfinished scale-down has named and that now stay. A list without any broker is an error, because it would skip the drain.
read_brokers() {
  local table id address rest is_listed=false
  leaving=() running=() staying=()
  table=$(client cluster describe --fenced) || return
  while read -r id address rest; do
    if [[ $address != "$POD_PREFIX$id".* ]]; then continue; fi
    is_listed=true
    if ((id >= BROKER_COUNT)); then
      leaving+=("$id")
      if [[ $rest != *fenced ]]; then running+=("$id"); fi
    elif [[ " ${UNFINISHED:-} " == *" $id "* ]]; then
      staying+=("$id")
    fi
  done <<<"$table"
  $is_listed
}

# Exit code 6 means that the name is not in DNS.
has_surplus_pod() {
  local code=0
  curl --silent --max-time 10 --output /dev/null "http://$POD_PREFIX$BROKER_COUNT.$POD_DOMAIN:9644/live" || code=$?
  ((code != 6))
}

have_stopped() {
  read_brokers && ((${#running[@]} == 0))
}

# The command ends with the steps of a removal by hand, which Helm and the second job take here.
drain() {
  client cluster drain "${leaving[@]}" --keep-voter "$@" | sed -e '/^  [0-9]\. /d' -e 's/; to finish its removal:$//'
}

# The balancer has its own throttle, and a drain with another one would not continue if this job ended.
has_working_balancer() {
  local status
  status=$(client cluster balancer) || return
  [[ $status != 'the balancer is off'* && $status != *'runs Apache Kafka'* ]]
}

# Lists the brokers that leave and still have replicas.
read_holders() {
  local partitions id
  holders=()
  read_brokers || return
  if ((${#leaving[@]} == 0)); then return; fi
  partitions=$(client kafka-topics --describe) || return
  for id in "${leaving[@]}"; do
    if grep -qE "[[:space:]]Replicas: ([0-9]+,)*$id([,[:space:]]|\$)" <<<"$partitions"; then holders+=("$id"); fi
  done
}

verify() {
  if ! retry read_holders; then
    echo "error: the cluster does not respond, so it is not known whether a removed broker has replicas" >&2
    return 1
  fi
  if ((${#holders[@]})); then
    echo "error: brokers.count is $BROKER_COUNT, but these removed brokers still have replicas: ${holders[*]}." \
      "Their volumes still exist. Raise brokers.count again, run \`vltava cluster drain ${holders[*]}\`, and then lower it." >&2
    return 1
  fi
  echo "no removed broker has replicas"
}

# The balancer has a throttle of its own, and would not take over a drain that has the flag.
throttled_drain() {
  if has_working_balancer; then drain; else drain --throttle "$THROTTLE"; fi
}

# The balancer then cancels the moves that it safely can. `drain --cancel` would also delete a partition's last copy.
end_drain() {
  local defaults ids=${staying[*]}
  defaults=$(client configs describe --broker-defaults)
  if [[ $defaults == *vltava.balancer.drain* ]]; then
    client configs alter --broker-defaults --subtract "vltava.balancer.drain=${ids// /,}"
  fi
}

if [[ $1 == verify ]]; then
  verify
  exit
fi

if ! read_brokers; then
  # A rollback must be able to repair a cluster that is down.
  if [[ -z ${UNFINISHED:-} ]] && ! has_surplus_pod; then
    echo "the cluster does not respond, and no pod is removed"
    exit
  fi
  retry read_brokers
fi

if [[ $1 == drain ]] && ((${#staying[@]})); then
  echo "ending the drain of the brokers that now stay: ${staying[*]}"
  end_drain
fi
if ((${#leaving[@]} == 0)); then
  echo "no broker is removed"
elif [[ $1 == drain ]]; then
  # A failure keeps all pods.
  echo "draining the brokers that leave: ${leaving[*]}; \`vltava cluster health\` shows the moves"
  # Without the balancer, a draining broker still gets new replicas. Any other error may be a cancellation.
  attempts=0
  until throttled_drain 2>&1 | tee /run/vltava/drain.log; do
    if ((++attempts == 3)) || ! grep -q 'received replicas during the drain' /run/vltava/drain.log; then
      echo "no pod was stopped; after a failed rollback, Helm accepts only \`helm rollback RELEASE REVISION\`" >&2
      exit 1
    fi
  done
else
  # Without --wait, Helm starts this job while the pods still run. One that restarted would register again.
  if ! retry have_stopped; then
    echo "error: the brokers that leave have not stopped; repeat the Helm command when their pods are gone" >&2
    exit 1
  fi
  # This moves the partitions that were created meanwhile. The other brokers may be restarting.
  retry throttled_drain
  for id in "${leaving[@]}"; do retry client cluster unregister "$id"; done
fi
