"""The passes that workers make beside their claims, such as expiry and pruning."""
