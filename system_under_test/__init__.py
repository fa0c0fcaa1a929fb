"""The products that can be tested, one directory each: how to install, start, break and talk to them."""
