"""The client for asyncio, and what it needs of it."""
