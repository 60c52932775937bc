from tests.support.core.fixtures import r, ruled_template, tenants_template, w, world

__all__ = ["r", "ruled_template", "tenants_template", "w", "world"]
