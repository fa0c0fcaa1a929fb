"""Reports for CI servers: JUnit XML and Markdown."""
