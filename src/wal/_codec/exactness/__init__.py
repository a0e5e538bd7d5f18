"""Will this value come back unchanged? What its types prove, and what no comparison would notice."""
