"""Four client libraries run with unusual settings while partitions move, leaders change and members come and go."""
