# scripts/packaging/rpm.py fills in the placeholders and prepares the files.

# Package the build as it is: no stripping, byte-compiling, rewritten shebangs or times, or build ID links.
%global __os_install_post %{nil}
%global __arch_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global clamp_mtime_to_source_date_epoch 0
# Formats that rpm 4.14 reads, also in FIPS mode. Algorithm 8 is SHA-256.
%global _rpmformat 4
%global _binary_payload w1.xzdio
%global _binary_filedigest_algorithm 8

Name: raftmft
Version: @VERSION@
Release: @REVISION@
Summary: Active-active managed file transfer cluster in one program
License: Apache-2.0
# The bundled libraries are private, so the package neither provides nor requires them.
AutoReqProv: no
Requires: glibc >= 2.28, libgcc_s.so.1()(64bit)
Requires(post): /usr/sbin/useradd, coreutils, grep
Recommends: openssh-clients, gnupg2, ca-certificates, libxcrypt

%description
raftmft runs on each host of a cluster and replicates users, files and the
audit log between the hosts. It needs no external database or shared disk.
The package includes its own Python and all libraries that it depends on.
Their licenses are in /usr/share/doc/raftmft/copyright.

%install
mv "%{staged}"/* "%{buildroot}"

%files
%defattr(-,root,root,-)
%dir /etc/raftmft
%config(noreplace) /etc/raftmft/environment
/etc/raftmft/raftmft.toml
/usr/bin/raftmft
/usr/lib/raftmft
/usr/lib/systemd/system/*
/usr/share/bash-completion/completions/raftmft
/usr/share/fish/vendor_completions.d/raftmft.fish
/usr/share/zsh/site-functions/_raftmft
%dir /usr/share/doc/raftmft
%license /usr/share/doc/raftmft/copyright
%doc /usr/share/doc/raftmft/*.md
%doc /usr/share/doc/raftmft/docs
%doc /usr/share/man/man1/*

%pre
# $1 is the number of versions that will be installed after this step, so it is 2 in an upgrade.
set -e
@FUNCTIONS@
stop_unit() { systemctl stop "$1"; }
[ "$1" = 1 ] || stop_node

%post
set -e
@FUNCTIONS@
create_users
[ "$1" != 1 ] || print_first_steps

%preun
set -e
@FUNCTIONS@
stop_unit() { systemctl stop "$1"; }
if [ "$1" = 0 ]; then
  stop_node
  stop_command_socket
  stop_gateway
fi

%postun
set -e
@FUNCTIONS@
if [ "$1" = 0 ]; then
  disable_units
  forget_stopped_units
  reload_units
fi

%posttrans
# This is the only script of the new version that runs after rpm has removed the files of the old one.
set -e
@FUNCTIONS@
update_command_unit
reload_units
warn_of_overriding_files
start_stopped_units
