"""Will this value come back unchanged? What its types prove, how its copy differs, and what it has twice."""
