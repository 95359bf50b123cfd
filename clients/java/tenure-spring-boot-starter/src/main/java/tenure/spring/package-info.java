/** Methods that run once. Start at {@link tenure.spring.Idempotent}. */
package tenure.spring;
