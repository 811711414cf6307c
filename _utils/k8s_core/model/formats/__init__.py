"""One writer for each format that another program reads. Each quotes by the rules of its format."""
