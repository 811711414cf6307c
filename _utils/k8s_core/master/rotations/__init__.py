"""This package has the phases that replace CAs, keys and the issuer of tokens, with or without an overlap."""
