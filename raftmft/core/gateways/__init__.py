"""The gateways in a DMZ that members dial, and their enrollment."""
