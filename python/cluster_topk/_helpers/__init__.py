"""Small utilities that import no framework and no other part of the package."""
