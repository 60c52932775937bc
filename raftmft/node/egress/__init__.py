"""What leaves the node on behalf of a feature: allowed addresses, proxies, HTTP requests and programs."""
