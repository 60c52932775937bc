"""Commands for transfers, receipts and reports."""
