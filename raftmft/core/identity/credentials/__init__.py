"""Keys, certificates, passwords, one-time codes and address bans."""
