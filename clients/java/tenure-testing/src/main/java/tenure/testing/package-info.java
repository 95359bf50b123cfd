/** A cluster for tests. Begin with {@link tenure.testing.TenureExtension}. */
package tenure.testing;
