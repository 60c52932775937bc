#!/bin/sh
# raftmft for Linux on @ARCHITECTURE@, with its own Python. `raftmft --unpack DIRECTORY` only unpacks it.
raftmft_checksum=@CHECKSUM@
raftmft_build=@BUILD@
# Each build is unpacked once, to a directory of its own that is never changed. Until Python starts, only variables with
# this prefix are assigned, because the shell would pass a new value of an exported variable on to the program.

# Calls a command with each directory for builds, until it succeeds. Root never uses a home directory.
each_directory() {
  if [ -n "${RAFTMFT_RUNTIME_DIR:-}" ]; then
    "$@" "$RAFTMFT_RUNTIME_DIR"
  else
    "$@" /usr/local/lib/raftmft || "$@" /var/lib/raftmft-runtime ||
      { [ -n "${XDG_DATA_HOME:-${HOME:-}}" ] && "$@" "${XDG_DATA_HOME:-$HOME/.local/share}/raftmft"; }
  fi
}

has_build() {
  raftmft_home=$1/$raftmft_build
  [ -x "$raftmft_home/bin/python" ] &&
    { [ -O "$raftmft_home" ] || [ "$(command -p stat -c %u -- "$raftmft_home")" = 0 ]; }
}

fail() {
  printf 'raftmft: %s\n' "$1" >&2
  exit 1
}

verify() {
  [ -e @LOADER@ ] || fail "this file needs Linux on @ARCHITECTURE@ with glibc @GLIBC@ or later; install with pip instead"
  for raftmft_tool in cat chmod dd dirname id mkdir mktemp mv rm sed sha256sum sync tail tr; do
    command -v $raftmft_tool >/dev/null || fail "$raftmft_tool was not found; install it, or correct PATH"
  done
  [ "$(tail -n +4 -- "$0" 2>/dev/null | sha256sum)" = "$raftmft_checksum  -" ] ||
    fail "$0 is damaged or incomplete; download or copy it again, in binary mode"
}

# unpack DIRECTORY [prune]: the directory appears only when it is complete and on disk. Prints the cause of a failure.
unpack() (
  exec 2>&1 </dev/null
  export LC_ALL=C
  umask 022
  parent=$(dirname -- "$1")
  mkdir -p -- "$parent" && stage=$(mktemp -d -- "$parent/.raftmft-unpack.XXXXXXXX") || exit
  trap 'rm -rf -- "$stage"' EXIT
  trap 'exit 1' HUP INT PIPE TERM
  offset=@OFFSET@
  for part in $(printf %s "$raftmft_parts" | tr ' ' :); do
    size=${part%%:*} file=$stage/${part#*:}
    [ -d "${file%/*}" ] || mkdir -p -- "${file%/*}" || exit
    dd if="$0" of="$file" bs=1M iflag=skip_bytes,count_bytes skip="$offset" count="$size" status=none || exit
    offset=$((offset + size))
  done
  chmod 755 -- "$stage" "$stage/bin/python" || exit
  [ -x "$stage/bin/python" ] || { echo "its file system is mounted with noexec"; exit 1; }
  "$stage/bin/python" -I -S -B -X utf8 -c 'import raftmft_unpack, sys; raftmft_unpack.main(*sys.argv[1:])' \
    "$0" "$offset" "$stage" @GLIBC@ "${2:-}" || exit
  [ "$(cat -- "$stage/BUILD")" = "$raftmft_build" ] || { echo "the file was replaced meanwhile"; exit 1; }
  sync -f -- "$stage" || exit
  # If another process has been faster, its copy is used.
  cause=$(mv -T -- "$stage" "$1" 2>&1) || [ "$(cat -- "$1/BUILD" 2>/dev/null)" = "$raftmft_build" ] ||
    { echo "$cause"; exit 1; }
)

# Remembers the first failure in a directory that this user should be able to use.
unpack_in() {
  case $(id -u):$1 in
    *:"${RAFTMFT_RUNTIME_DIR:-}" | 0:/usr/local/lib/raftmft | 0:/var/lib/raftmft-runtime) ;;
    0:* | *:/usr/local/lib/raftmft | *:/var/lib/raftmft-runtime) return 1 ;;
  esac
  [ ! -t 2 ] || echo "raftmft: unpacking to $1 (once)" >&2
  if raftmft_cause=$(unpack "$1/$raftmft_build" prune); then
    has_build "$1" && return
    raftmft_cause="$raftmft_build exists there, but is damaged or belongs to another user"
  fi
  : "${raftmft_failure:=$(explain "$1" "$raftmft_cause")}"
  return 1
}

explain() {
  case $2 in
    *glibc*) echo "$2" ;;
    *) printf 'cannot unpack to %s: %s; %s\n' "$1" "$(printf '%s\n' "$2" | tail -n 1 | sed 's/.*: //')" "$raftmft_advice" ;;
  esac
}

raftmft_parts='@PARTS@'
unset PYTHONEXECUTABLE __PYVENV_LAUNCHER__  # Python reads these even with -I

if [ "${1:-}" = --unpack ]; then
  [ $# = 2 ] && [ -n "$2" ] || fail "--unpack needs one argument: a new or empty directory"
  verify
  raftmft_advice="give a new or empty directory with @MEGABYTES@ MB of free space"
  raftmft_cause=$(unpack "$2") || fail "$(explain "$2" "$raftmft_cause")"
  exit 0
fi
if ! each_directory has_build; then
  verify
  raftmft_failure=
  raftmft_advice="it needs @MEGABYTES@ MB from which programs may run, and RAFTMFT_RUNTIME_DIR can name another directory"
  each_directory unpack_in || fail "${raftmft_failure:-HOME is not set; set it or RAFTMFT_RUNTIME_DIR}"
  [ ! -L "${raftmft_home%/*}/current" ] || [ "${raftmft_home%/*}/current" -ef "$raftmft_home" ] ||
    echo "raftmft: the service keeps using its own build until you run raftmft systemd install and restart it" >&2
fi
exec "$raftmft_home/bin/python" -I -m raftmft "$@"
exit 1
