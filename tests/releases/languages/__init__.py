"""Each module builds programs in one language, with today's libraries or a release's."""
