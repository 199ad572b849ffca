"""Trainer implementations, one module per ML library. Import only the module you need."""
