"""The one definition of each configurable resource, as a pydantic model.

A model reads what people write ("50 GiB", "yes", "Drop Box") and returns the canonical values that core/ stores and
checks again. The fields of API requests, the OpenAPI document, `apply`, `export`, the JSON Schema of the
configuration file and the panel's forms are all derived from these models. To add a field, add it to its model.
"""
