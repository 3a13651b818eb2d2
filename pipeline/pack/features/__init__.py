"""The cached features of a frozen encoder, as an array of a store."""
