"""A call in torch's terms, as every dispatch path but the direct one needs it."""
