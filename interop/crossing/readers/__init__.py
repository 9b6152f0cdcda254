"""The applications that read the topics, one file each."""
