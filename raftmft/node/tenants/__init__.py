"""What a node does for core/tenants: reading what people write, planning, proposing, keeping hours."""
