# The functions that the scripts of the .deb and the RPM share. The build copies them into each script.
# Each script that stops a unit defines stop_unit.
#
# A running node starts new workers from its files, so it is stopped before they are replaced. A marker file in /run
# records each unit that was running. The name raftmft.was-active must not change, because in an upgrade of the .deb
# the old version's prerm writes it.

has_systemd() { [ -d /run/systemd/system ]; }

reload_units() { ! has_systemd || systemctl daemon-reload; }

create_users() {
  for user in raftmft raftmft-command; do
    getent passwd "$user" >/dev/null ||
      useradd --system --user-group --home-dir /var/lib/"$user" --shell /usr/sbin/nologin "$user"
  done
  [ -e /var/lib/raftmft ] || install -d -m 700 -o raftmft -g raftmft /var/lib/raftmft
}

stop_node() {
  has_systemd || return 0
  case "$(systemctl is-active raftmft.service)" in
    active|activating|reloading)
      echo "raftmft: draining and stopping the node"
      touch /run/raftmft.was-active
      stop_unit raftmft.service ;;
    deactivating)
      stop_unit raftmft.service ;;  # waits for the stop that is in progress
  esac
}

stop_command_socket() {
  if has_systemd && systemctl --quiet is-active raftmft-command.socket; then
    touch /run/raftmft-command.was-active
    stop_unit raftmft-command.socket
  fi
}

is_gateway_running() {
  has_systemd && ! runs_other_program /etc/systemd/system/raftmft-gateway.service &&
    systemctl is-active raftmft-gateway.service | grep -qx 'active\|activating'
}

stop_gateway() { ! is_gateway_running || stop_unit raftmft-gateway.service; }

# A gateway starts no processes, so it serves until the new files are in place. Its unit has its settings, and stays.
restart_gateway() {
  is_gateway_running || return 0
  echo "raftmft: restarting the gateway"
  if is_start_forbidden raftmft-gateway.service || ! systemctl restart raftmft-gateway.service; then
    echo "raftmft: the restart failed or is forbidden by policy-rc.d; run systemctl restart raftmft-gateway" >&2
  fi
}

is_start_forbidden() {
  policy=0
  [ ! -x /usr/sbin/policy-rc.d ] || /usr/sbin/policy-rc.d "$1" start || policy=$?
  [ "$policy" = 101 ]
}

# start_again UNIT MARKER. deb-systemd-invoke would skip a unit that is not enabled, so this calls systemctl.
# If the start fails, the marker stays so that the next attempt starts the unit.
start_again() {
  [ -e "$2" ] || return 0
  if is_start_forbidden "$1" || systemctl is-enabled "$1" | grep -q masked; then
    echo "raftmft: $1 is masked or forbidden by policy-rc.d; restart it yourself" >&2
  else
    systemctl start "$1"
  fi
  rm "$2"
}

# Waits for the node, so that the next host can be upgraded safely as soon as the package manager returns.
start_stopped_units() {
  restart_gateway
  start_again raftmft-command.socket /run/raftmft-command.was-active
  [ -e /run/raftmft.was-active ] || return 0
  start_again raftmft.service /run/raftmft.was-active
  # Exit status 3 means that this node is ready but the cluster is degraded.
  if ! systemctl --quiet is-active raftmft.service ||
    ! { /usr/bin/raftmft status --wait ready --timeout 600 || [ $? = 3 ]; }; then
    echo "raftmft: this node is not ready, so do not upgrade the next host yet; run raftmft doctor" >&2
  fi
}

# A unit that the packaged program has written, with "raftmft systemd install", runs the package's files.
runs_other_program() {
  grep -qs '^ExecStart=' "$1" && ! grep -Eq '^ExecStart=(/usr/bin/env )?/usr/(lib/raftmft/|bin/raftmft)' "$1"
}

# "raftmft systemd install" of version 0.6.0 or older has written a unit that overrides the package's, and names a
# module that no longer exists. Version 0.6.0 has the new module too, so a rollback works.
update_command_unit() {
  set -- /etc/systemd/system/raftmft-command@.service
  if grep -qs 'raftmft[.]node[.]actions[.]keeper' "$1" && ! runs_other_program "$1"; then
    sed -i 's/raftmft[.]node[.]actions[.]keeper/raftmft.node.egress.supervisor/' "$1"
  fi
}

# Prints the files of an installation with pip or of the single file that take precedence over the package.
overriding_files() {
  for unit in /etc/systemd/system/raftmft.service /etc/systemd/system/raftmft-command@.service \
    /etc/systemd/system/raftmft-drill.service /etc/systemd/system/raftmft-gateway.service; do
    ! runs_other_program "$unit" || printf ' %s' "$unit"
  done
  [ ! -e /usr/local/bin/raftmft ] || [ /usr/local/bin/raftmft -ef /usr/bin/raftmft ] ||
    printf ' %s' /usr/local/bin/raftmft
}

warn_of_overriding_files() {
  files="$(overriding_files)"
  [ -z "$files" ] || echo "raftmft: warning: another installation overrides this package with$files;" \
    "to switch, see \"From a package\" in /usr/share/doc/raftmft/docs/getting-started/install.md" >&2
}

print_first_steps() {
  [ -e /run/raftmft.was-active ] || [ -n "$(overriding_files)" ] ||
    echo "raftmft: to finish the setup, run raftmft init or raftmft join, and then systemctl enable --now raftmft"
}

forget_stopped_units() { rm -f /run/raftmft.was-active /run/raftmft-command.was-active; }

# Leaves the units enabled if the host has moved to another kind of installation.
disable_units() {
  if ! runs_other_program /etc/systemd/system/raftmft.service; then
    rm -f /etc/systemd/system/multi-user.target.wants/raftmft.service /etc/systemd/system/raftmft-drill.* \
      /etc/systemd/system/timers.target.wants/raftmft-drill.timer \
      /etc/systemd/system/sockets.target.wants/raftmft-command.socket
  fi
  runs_other_program /etc/systemd/system/raftmft-gateway.service ||
    rm -f /etc/systemd/system/multi-user.target.wants/raftmft-gateway.service
  echo "raftmft: keeping the data directory and its user, because it may contain the only copy of some files"
}
