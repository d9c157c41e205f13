"""The public functions, and the code that sends each call down its dispatch path."""
