"""Documents for partners: the signed receipt of a transfer, and daily and weekly reports."""
