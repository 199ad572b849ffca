"""What a recommender needs to find its candidates, in serving and offline alike."""
