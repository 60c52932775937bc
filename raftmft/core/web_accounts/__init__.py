"""What users do with their own accounts in the web client: sign-ins, single sign-on and self-service."""
