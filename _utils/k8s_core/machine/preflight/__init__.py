"""What is wrong with a declaration, found before anything is prepared or touched."""
