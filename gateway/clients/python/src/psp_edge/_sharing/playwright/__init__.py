"""`Adapter` for both APIs of Playwright. It imports neither: `done` takes a result or awaits it."""
