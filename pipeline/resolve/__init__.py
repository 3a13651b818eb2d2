"""What a user names (a dataset, folder, store or manifest), resolved for every command."""
