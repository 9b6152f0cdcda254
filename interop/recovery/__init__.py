"""One application through a restore and switches of clusters."""
