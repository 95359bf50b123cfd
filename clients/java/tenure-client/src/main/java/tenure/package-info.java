/** The client of Tenure. Begin with {@link tenure.Tenure}. */
package tenure;
